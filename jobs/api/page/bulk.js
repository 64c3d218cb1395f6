
// The actions on all jobs of the list, on all its pages.
const MAX_ONE_BY_ONE = 1000 // above that, the server selects the jobs if it can
const LANES = 4 // concurrent requests; the browser has six connections, and refreshes need some

// collect returns all jobs of a view that pass the test.
async function collect(state, queue, test) {
  const all = []
  for (let after = 0; ;) {
    const page = await listJobs(state, queue, "oldest", after, MAX_COUNT)
    all.push(...page.jobs.filter(test).map(({ index, url_id }) => ({ index, url_id })))
    after = page.next
    if (!after) return all
    report("notice", `Counting the jobs: ${figure(all.length)} so far.`)
  }
}

function confirmBulk({ verb, state, warning = "" }, queue, count, further = "") {
  report("notice", "")
  return confirm(`${verb} ${plural(count, state + " job")} in ${queue ? "queue " + shown(queue) : "all queues"}${further}?${warning}`)
}

// oneByOne changes the jobs that the question has counted, and no others.
async function oneByOne(action, queue) {
  const { state, past, method, path, test = () => true } = action
  const counted = new Set((await collect(state, queue, test)).map(j => j.index))
  if (!counted.size) return "There is no such job."
  if (!confirmBulk(action, queue, counted.size)) return

  const left = (await collect(state, queue, j => counted.has(j.index) && test(j))).reverse() // the question may have been open for long
  let changed = 0, failure
  await Promise.all(Array.from({ length: LANES }, async () => {
    while (left.length && !failure) {
      try {
        await ask(method, `${path}?id=${left.pop().url_id}`)
        report("notice", `${figure(++changed)} of ${plural(counted.size, "job")}…`)
      } catch (e) {
        if (e.status !== 404 && e.status !== 409) failure = e
      }
    }
  }))
  cursors = [0]
  if (failure) throw new Error(`Stopped after ${figure(changed)} of ${plural(counted.size, "job")}: ${failure.message}`)
  return `${past} ${plural(changed, "job")}.` + (changed < counted.size ? ` ${figure(counted.size - changed)} had changed meanwhile.` : "")
}

// onServer changes all jobs in a state with one request.
async function onServer(action, queue) {
  if (!confirmBulk(action, queue, countOf(action.state, queue), ", and any that join them meanwhile")) return
  const { count } = await ask("POST", `jobs/${action.verb.toLowerCase()}?state=${action.state}&${queue ? "queue=" + queue : "all=true"}`)
  cursors = [0]
  return `${action.past} ${plural(count, "job")}.`
}

let bulkRuns = false

function onBulk(id, run) {
  $(id).onclick = () => act(async () => {
    if (bulkRuns) throw new Error("Another bulk action is still running.")
    const state = $("filter-state").value, queue = $("filter-queue").value
    bulkRuns = true
    try {
      stats = await ask("GET", "stats")
      return await run(state, queue)
    } finally {
      bulkRuns = false
    }
  })
}

onBulk("retry-all", (_, queue) => onServer({ verb: "Retry", past: "Retried", state: "failed" }, queue))
onBulk("run-all", (state, queue) => oneByOne({
  verb: "Run now", past: "Made ready", state: state === "delayed" ? state : "retrying", method: "POST", path: "job/run", test: isDelayed,
}, queue))
onBulk("cancel-all", (state, queue) => {
  const many = CANCELABLE.includes(state) && countOf(state, queue) > MAX_ONE_BY_ONE
  const action = { verb: "Cancel", past: "Canceled", state, method: "DELETE", path: "job", warning: " This erases their payloads." }
  return (many ? onServer : oneByOne)(action, queue)
})
