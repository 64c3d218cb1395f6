
// The table of queues.

// count links to the jobs that it counts.
function count(q, state) {
  const n = backend.countIn(q, state), className = [backend.givenUp, "retrying"].includes(state) ? state : ""
  return n ? td("n", element("a", { href: `#state=${state}&queue=${q.url_name}`, className }, figure(n))) : 0
}

function describeLimits({ max_running, max_rate, is_default }) {
  const limits = [max_running && `${max_running} at once`, max_rate && `${max_rate}/s`].filter(Boolean).join(", ")
  return limits && is_default ? limits + " (default)" : limits
}

function offerQueues(urlNames) {
  const offered = new Set([...$("filter-queue").options].map(o => o.value))
  for (const name of new Set(urlNames)) if (!offered.has(name)) $("filter-queue").add(new Option(shown(name), name))
}

async function setPaused(urlName, paused) {
  const outcome = paused ? "paused" : "resumed"
  await ask("POST", `queue/${paused ? "pause" : "resume"}?queue=${urlName}`)
  outcomes.set(urlName, outcome)
  return `Queue ${shown(urlName)} is ${outcome}.`
}

const queueState = q => q.error ? td("state wrap bad", "not counted: " + visible(q.error)) : td(q.paused ? "state paused" : "state", q.paused ? "paused" : "active")

function showStats() {
  fill("queues", stats.queues.map(q => [
    nameLabel(q.url_name), queueState(q), ...backend.counted.map(state => q.error ? "" : count(q, state)), ...backend.rates.map(total => rateOf(q, total)),
    q.oldest ? duration(now() - Date.parse(q.oldest)) : "", describeLimits(q.limits),
    [
      actionButton(q.paused ? "Resume" : "Pause", q.url_name, name => setPaused(name, !q.paused)),
      actionButton("Limits", q.url_name, editLimits),
    ],
  ]), $("search").value ? "no queue has that in its name" : "no jobs")
  offerQueues(stats.queues.map(q => q.url_name))
  fillLimits()
  backend.showStats()
}
