
// The tables of failing queues, all queues and workers.
const EXPLAINED_QUEUES = 8 // each costs up to three requests per refresh
const SAMPLED_JOBS = 50, SHOWN_CAUSES = 3

// count links to the jobs that it counts. Ready and delayed jobs share the list of waiting ones.
function count(q, n, state) {
  if (!n) return 0
  return td("n", element("a", { href: `#state=${state}&queue=${q.url_name}`, className: ["failed", "retrying"].includes(state) ? state : "" }, figure(n)))
}

const lastError = j => j.errors?.at(-1) ?? { output: j.output }

// loadFailing returns the queues that have failing jobs, worst first, with the newest of those jobs.
function loadFailing() {
  const queues = stats.queues.filter(q => q.retrying || q.failed).sort((a, b) => b.retrying - a.retrying || b.failed - a.failed)
  return Promise.all(queues.map(async (q, i) => {
    if (i >= EXPLAINED_QUEUES) return { q }
    const first = (state, order, n) => q[state] ? listJobs(state, q.url_name, order, 0, n).then(page => page.jobs) : []
    const [retrying, failed, oldest] = await Promise.all([
      first("retrying", "newest", SAMPLED_JOBS), first("failed", "newest", SAMPLED_JOBS),
      q.failed > SAMPLED_JOBS ? first("failed", "oldest", 1) : [],
    ])
    return { q, jobs: [...retrying, ...failed], oldest }
  }))
}

// causes groups jobs by the line that names their last error, whatever long numbers it contains.
function causes(jobs) {
  const groups = [...Map.groupBy(jobs, j => errorLine(lastError(j)).replace(/\d{4,}/g, "#")).values()].sort((a, b) => b.length - a.length)
  const lines = groups.slice(0, SHOWN_CAUSES).map(group => element("div", {},
    styled("dim", `${group.length} × `), jobLink(group[0], errorLine(lastError(group[0])) || "no output")))
  if (groups.length > SHOWN_CAUSES) lines.push(element("div", { className: "dim" }, `and ${groups.length - SHOWN_CAUSES} more`))
  return element("div", {}, ...lines)
}

function showFailing(failing) {
  fill("failing", failing.map(({ q, jobs, oldest = [] }) => {
    const times = [q, ...jobs ?? [], ...oldest].map(x => x.failing_since ?? x.ended).filter(Boolean)
    const since = times.sort((a, b) => Date.parse(a) - Date.parse(b))[0]
    return [label(q.name), count(q, q.retrying, "retrying"), count(q, q.failed, "failed"), moment(since),
      jobs ? causes(jobs) : styled("dim", "follow a count to see them")]
  }), modern() ? "No job has failed or waits for a retry." : "No job has failed. To see jobs that wait for a retry, upgrade every node.")
}

function describeLimits({ max_running, max_rate }) {
  return [max_running && `${max_running} at once`, max_rate && `${max_rate}/s`].filter(Boolean).join(", ")
}

function offerQueue(urlName, name) {
  $("filter-queue").add(new Option(visible(name), urlName))
}

function showStats() {
  fill("queues", stats.queues.map(q => [
    label(q.name), td(q.paused ? "paused" : "", q.paused ? "paused" : "active"),
    count(q, q.waiting, "waiting"), count(q, q.delayed, "waiting"), count(q, q.running, "running"),
    count(q, q.retrying, "retrying"), count(q, q.failed, "failed"), ...RATES.map(total => rateOf(q, total)),
    q.oldest ? duration(Date.now() - Date.parse(q.oldest)) : "", describeLimits(q.limits),
    [
      button(q.paused ? "Resume" : "Pause", q.url_name, name => ask("POST", `queue/${q.paused ? "resume" : "pause"}?queue=${name}`)),
      button("Limits", q.url_name, editLimits, modern()),
    ],
  ]), "no jobs")
  fill("workers", stats.workers.map(w => [label(w.name), w.role, label(w.role === "worker" ? w.info : ""), w.addr, clock(w.since)]), "none")
  const offered = new Set([...$("filter-queue").options].map(o => o.value))
  for (const q of stats.queues) if (!offered.has(q.url_name)) offerQueue(q.url_name, q.name)
  $("keep-done").defaultValue = stats.retention.done_ms / HOUR // leaves an edited field alone
  $("keep-failed").defaultValue = stats.retention.failed_ms / HOUR
  const down = stats.unreachable ?? [], nodes = plural(stats.nodes.length, "node")
  const health = down.length ? `; ${down.length} of ${nodes} ${down.length === 1 ? "is" : "are"} down: ${down.join(", ")}` : `, of ${nodes}`
  report("state", `the leader is ${stats.primary}${health}`, down.length > 0)
}
