
// The table of failing queues, with the causes of their failures.
const EXPLAINED_QUEUES = 8, SHOWN_CAUSES = 3
const SAMPLE_AGE = 15000 // a sample can have megabytes, so a large one is kept that long
let failingSamples = new Map() // by url_name

const lastError = j => j.errors?.at(-1) ?? { output: j.output }

// sampleJobs returns a queue's jobs in a state. Of too many, it takes the oldest and the newest.
async function sampleJobs(q, state) {
  const first = async (order, n) => (await listJobs(state, q.url_name, order, 0, n)).jobs
  if (q[state] <= MAX_COUNT) return q[state] ? first("newest", MAX_COUNT) : []
  return (await Promise.all([first("newest", MAX_COUNT / 2), first("oldest", MAX_COUNT / 2)])).flat()
}

// groupCauses groups jobs by the line that names their last error, whatever numbers and ids it contains.
function groupCauses(jobs) {
  const lines = jobs.map(j => ({ url_id: j.url_id, line: errorLine(lastError(j)) }))
  const groups = Map.groupBy(lines, ({ line }) => line.replace(/\b[\da-f]{8}(-?[\da-f]{4})*\b|\b0x[\da-f]+|\d+/gi, "#"))
  return [...groups.values()].sort((a, b) => b.length - a.length)
    .map(group => ({ ...group[0], size: group.length, varies: group.some(j => j.line !== group[0].line) }))
}

async function sampleQueue(q) {
  const counts = [q.retrying, q.failed, q.failures].join(), old = failingSamples.get(q.url_name)
  const isLarge = old?.size > PAGE_SIZE && q.retrying + q.failed > PAGE_SIZE
  if (old && Date.now() < old.at + SAMPLE_AGE && (old.counts === counts || isLarge)) return old

  const jobs = (await Promise.all([sampleJobs(q, "retrying"), sampleJobs(q, "failed")])).flat()
  return { at: Date.now(), counts, size: jobs.length, causes: groupCauses(jobs), since: earliest(jobs.map(j => j.failing_since ?? j.ended)) }
}

const earliest = times => times.filter(Boolean).sort((a, b) => Date.parse(a) - Date.parse(b))[0]

// loadFailing returns the queues that have failing jobs, worst first.
async function loadFailing() {
  const queues = stats.queues.filter(q => q.retrying || q.failed).sort((a, b) => b.retrying - a.retrying || b.failed - a.failed)
  const samples = await Promise.all(queues.slice(0, EXPLAINED_QUEUES).map(sampleQueue))
  failingSamples = new Map(samples.map((sample, i) => [queues[i].url_name, sample]))
  return queues.map((q, i) => ({ q, sample: samples[i] }))
}

function describeCauses({ size, causes }, total) {
  const lines = causes.slice(0, SHOWN_CAUSES).map(cause => element("div", {},
    styled("dim", `${figure(cause.size)} × `), jobLink(cause, cause.line || "no output"), styled("dim", cause.varies ? " or with other numbers" : "")))
  const rest = causes.slice(SHOWN_CAUSES)
  const more = rest.length ? `and ${figure(rest.reduce((sum, cause) => sum + cause.size, 0))} with ${plural(rest.length, "other error")}; ` : ""
  return element("div", {}, ...lines, element("div", { className: "dim" }, `${more}looked at ${figure(size)} of ${plural(Math.max(size, total), "job")}`))
}

function showFailing(failing) {
  fill("failing", failing.map(({ q, sample }) => [
    nameLabel(q.url_name), count(q, q.retrying, "retrying"), count(q, q.failed, "failed"), moment(earliest([q.failing_since, sample?.since])),
    sample ? describeCauses(sample, q.retrying + q.failed) : styled("dim", "follow a count to see them"),
  ]), "No job has failed or waits for a retry.")
}
