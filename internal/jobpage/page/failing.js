
// The table of failing queues, with the causes of their failures.
const EXPLAINED_QUEUES = 8, SHOWN_CAUSES = 3
const SAMPLE_AGE = 15000 // a sample can have megabytes, so a large one is kept that long
let failingSamples = new Map() // by url_name

const failingIn = q => q.retrying + q[backend.givenUp]

async function sampleQueue(q) {
  const counts = [failingIn(q), q.retrying, q.failures].join(), old = failingSamples.get(q.url_name)
  const isLarge = old?.size >= PAGE_SIZE && failingIn(q) > PAGE_SIZE
  if (old && Date.now() < old.at + SAMPLE_AGE && (old.counts === counts || isLarge)) return old

  const jobs = (await Promise.all(["retrying", backend.givenUp].map(state => q[state] ? backend.sampleJobs(q, state) : []))).flat()
  return { at: Date.now(), counts, size: jobs.length, causes: groupCauses(jobs), since: earliest(jobs.map(j => j.failing_since ?? j.ended)) }
}

const earliest = times => times.filter(Boolean).sort((a, b) => Date.parse(a) - Date.parse(b))[0]

// loadFailing returns the queues that have failing jobs, worst first.
async function loadFailing() {
  const queues = backend.failingQueues()
  const samples = await Promise.all(queues.slice(0, EXPLAINED_QUEUES).map(sampleQueue))
  failingSamples = new Map(samples.map((sample, i) => [queues[i].url_name, sample]))
  return queues.map((q, i) => ({ q, sample: samples[i] }))
}

function describeCauses({ size, causes }, total) {
  const lines = causes.slice(0, SHOWN_CAUSES).map(cause => element("div", {},
    styled("dim", `${figure(cause.size)} × `), jobLink(cause.key, cause.line || "no output"), styled("dim", cause.variety)))
  const rest = causes.slice(SHOWN_CAUSES)
  const more = rest.length ? `and ${figure(rest.reduce((sum, cause) => sum + cause.size, 0))} with ${plural(rest.length, "other error")}; ` : ""
  return element("div", {}, ...lines, element("div", { className: "dim" }, `${more}looked at ${figure(size)} of ${plural(Math.max(size, total), "job")}`))
}

function showFailing(failing) {
  fill("failing", failing.map(({ q, sample }) => [
    nameLabel(q.url_name), count(q, "retrying"), count(q, backend.givenUp),
    ...backend.knowsFailingSince ? [moment(earliest([q.failing_since, sample?.since]))] : [],
    sample ? describeCauses(sample, failingIn(q)) : styled("dim", "follow a count to see them"),
  ]), "No job has failed or waits for a retry.")
}
