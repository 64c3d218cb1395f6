
// The lists and the details of jobd's jobs.
const MAX_COUNT = 1000
const MAX_SEARCHED = 50 * MAX_COUNT // waiting jobs that are read for one page of ready or delayed ones

function listJobs(state, queue, order, after, count) {
  if (state === "ready" || state === "delayed") return searchWaiting(state, queue, order, after, count)
  const filter = state === "retrying" ? "retrying=true" : "state=" + state
  return ask("GET", `jobs?${filter}&queue=${queue}&order=${order}&after=${after}&count=${count}`)
}

// searchWaiting picks the ready or the delayed jobs, which the server lists together.
async function searchWaiting(state, queue, order, after, count) {
  const jobs = [], total = backend.countOf(state, queue)
  for (let searched = 0, step = count; ; step = MAX_COUNT) {
    const page = await listJobs("waiting", queue, order, after, step)
    jobs.push(...page.jobs.filter(j => isDelayed(j) === (state === "delayed")))
    searched += step
    after = page.next
    if (jobs.length > count) return { jobs: jobs.slice(0, count), next: jobs[count - 1].index }
    if (jobs.length >= total && total < count) return { jobs, next: 0 }
    if (!after || jobs.length === count || searched >= MAX_SEARCHED) return { jobs, next: after }
  }
}

// loadJobsOfJobd merges two lists for the default view. A cursor is a job's index, so it fits both.
async function loadJobsOfJobd() {
  const state = $("filter-state").value, order = $("filter-order").value
  const list = state => listJobs(state, $("filter-queue").value, order, cursors.at(-1), PAGE_SIZE)
  if (state !== "failing") return list(state)
  const pages = await Promise.all(["failed", "retrying"].filter(s => stats.queues.some(q => q[s])).map(list))
  const sign = order === "newest" ? -1 : 1
  const all = [...new Map(pages.flatMap(p => p.jobs).map(j => [j.index, j])).values()].sort((a, b) => sign * (a.index - b.index))
  const jobs = all.slice(0, PAGE_SIZE)
  return { jobs, next: all.length > PAGE_SIZE || pages.some(p => p.next) ? jobs.at(-1).index : 0 }
}

const isDelayed = j => j.state === "waiting" && Date.parse(j.due) > now()

// sampleJobs returns a queue's jobs in a state. Of too many, it takes the oldest and the newest.
async function sampleJobs(q, state) {
  const first = async (order, n) => (await listJobs(state, q.url_name, order, 0, n)).jobs
  if (q[state] <= MAX_COUNT) return first("newest", MAX_COUNT)
  return (await Promise.all([first("newest", MAX_COUNT / 2), first("oldest", MAX_COUNT / 2)])).flat()
}

function lastEvent(j) {
  const events = [j.submitted, j.started, j.errors?.at(-1).at, j.ended].filter(Boolean)
  return moment(events.sort((a, b) => Date.parse(a) - Date.parse(b)).at(-1))
}

// outputOf shows a run's output, and says how it differs from what the run wrote.
function outputOf({ output = "", output_truncated, output_altered }) {
  const notes = [output_truncated && "Only the last 1 KiB is kept.", output_altered && "Bytes that are not UTF-8 are shown as \ufffd."]
  return element("div", {}, styled("dim", notes.filter(Boolean).join(" ")), pre(output))
}

// lastOutput omits the output of a failed run, which is among the errors.
function lastOutput(j) {
  if (j.state === "done") return j.output ? outputOf(j) : styled("dim", "none")
  return j.output && j.output !== j.errors?.at(-1).output && outputOf(j)
}

const factsInJobd = j => [
  ["runs", `${j.runs || 0} of ${j.tries}`],
  ["failing since", moment(j.failing_since)], ["submitted", moment(j.submitted)], ["due", moment(j.due)],
  ["last start", moment(j.started)], ["ended", moment(j.ended)], ["priority", j.priority ? String(j.priority) : ""],
  ["timeout", j.timeout_ms ? j.timeout_ms / 1000 + " s" : ""], ["worker", j.worker && label(j.worker)],
  ["payload", j.payload_base64 && pre(exact(j.payload_base64))],
  ["output", lastOutput(j)],
]

function showErrors(j) {
  fill("detail-errors", (j.errors ?? []).toReversed().map(e => [
    `run ${e.run}`, element("div", {}, styled("dim", `${clock(e.at)} on ${visible(e.worker)}`),
      element("div", { className: "bad" }, visible(e.reason ?? "")), outputOf(e)),
  ]), "none")
}
