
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

// Ids, times and durations never tell errors apart. Other numbers may: a status code does, a row number does not.
const INCIDENTAL = /\b[\da-f]{8}(-?[\da-f]{4})*\b|\b0x[\da-f]+|\d+:\d\d:\d\d([.,]\d+)?|\b[\d.]+ ?[nµm]?s\b/gi
const COMMON_SHARE = 1 / 4 // of otherwise equal errors must have a number, for it to set them apart

const largestFirst = groups => [...groups.values()].sort((a, b) => b.length - a.length)

// splitByNumbers divides errors that differ only in their numbers, by the numbers that many of them share.
function splitByNumbers(errors) {
  const counts = errors[0].numbers.map((_, i) => Map.groupBy(errors, e => e.numbers[i]))
  const isCommon = (number, i) => counts[i].get(number).length >= Math.max(2, COMMON_SHARE * errors.length)
  return [...Map.groupBy(errors, e => e.numbers.map((number, i) => isCommon(number, i) ? number : "").join()).values()]
}

// groupCauses groups jobs by the line that names their last error. A group is shown by its commonest line.
function groupCauses(jobs) {
  const errors = jobs.map(j => {
    const line = errorLine(lastError(j)), text = line.replace(INCIDENTAL, "#")
    return { url_id: j.url_id, line, kind: text.replace(/\d+/g, "0"), numbers: text.match(/\d+/g) ?? [] }
  })
  return largestFirst([...Map.groupBy(errors, e => e.kind).values()].flatMap(splitByNumbers)).map(group => {
    const [[{ url_id, line }], ...others] = largestFirst(Map.groupBy(group, e => e.line))
    return { url_id, line, size: group.length, varies: others.length > 0 }
  })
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
