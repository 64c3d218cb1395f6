
// The tables of queues and workers.

// count links to the jobs that it counts.
function count(q, n, state) {
  if (!n) return 0
  return td("n", element("a", { href: `#state=${state}&queue=${q.url_name}`, className: ["failed", "retrying"].includes(state) ? state : "" }, figure(n)))
}

// countOf returns the number of jobs in a state, in one queue or in all.
function countOf(state, queue) {
  const of = q => state === "ready" ? q.waiting : state === "waiting" ? q.waiting + q.delayed : q[state]
  return stats.queues.filter(q => !queue || q.url_name === queue).reduce((sum, q) => sum + of(q), 0)
}

function describeLimits({ max_running, max_rate }) {
  return [max_running && `${max_running} at once`, max_rate && `${max_rate}/s`].filter(Boolean).join(", ")
}

function offerQueues(urlNames) {
  const offered = new Set([...$("filter-queue").options].map(o => o.value))
  for (const name of urlNames) if (!offered.has(name)) $("filter-queue").add(new Option(shown(name), name))
}

async function setPaused(urlName, paused) {
  await ask("POST", `queue/${paused ? "pause" : "resume"}?queue=${urlName}`)
  return `Queue ${shown(urlName)} is ${paused ? "paused" : "resumed"}.`
}

function showStats() {
  fill("queues", stats.queues.map(q => [
    nameLabel(q.url_name), td(q.paused ? "paused" : "", q.paused ? "paused" : "active"),
    count(q, q.waiting, "ready"), count(q, q.delayed, "delayed"), count(q, q.running, "running"),
    count(q, q.retrying, "retrying"), count(q, q.failed, "failed"), ...RATES.map(total => rateOf(q, total)),
    q.oldest ? duration(now() - Date.parse(q.oldest)) : "", describeLimits(q.limits),
    [
      button(q.paused ? "Resume" : "Pause", q.url_name, name => setPaused(name, !q.paused)),
      button("Limits", q.url_name, editLimits),
    ],
  ]), "no jobs")
  fill("workers", stats.workers.map(w => [label(w.name), w.role, label(w.role === "worker" ? w.info : ""), w.addr, clock(w.since)]), "none")
  offerQueues(stats.queues.map(q => q.url_name))
  $("full").textContent = stats.full ? `Submits are refused: ${stats.full}.` : ""
  fillLimits()
  $("keep-done").defaultValue = stats.retention.done_ms / HOUR // leaves an edited field alone
  $("keep-failed").defaultValue = stats.retention.failed_ms / HOUR
  const down = stats.unreachable ?? [], nodes = plural(stats.nodes.length, "node")
  const health = down.length ? `; ${down.length} of ${nodes} ${down.length === 1 ? "is" : "are"} down: ${down.join(", ")}` : `, of ${nodes}`
  report("state", `the leader is ${stats.primary}${health}`, down.length > 0)
}
