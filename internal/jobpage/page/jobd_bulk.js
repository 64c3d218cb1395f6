
// The bulk actions for which jobd has no request.
const MAX_ONE_BY_ONE = 1000 // above that, the server selects the jobs if it can
const LANES = 4 // concurrent requests; the browser has six connections, and refreshes need some

// collect returns all jobs of a view that pass the test, and how many do not.
async function collect(state, queue, test) {
  const all = []
  for (let after = 0, listed = 0; ;) {
    const page = await listJobs(state, queue, "oldest", after, MAX_COUNT)
    all.push(...page.jobs.filter(test).map(({ index, url_id }) => ({ index, url_id })))
    after = page.next
    listed += page.jobs.length
    if (!after) return { jobs: all, others: listed - all.length }
    showProgress(`Counting the jobs: ${figure(all.length)} so far.`)
  }
}

// oneByOne changes the jobs that the question has counted, and no others.
async function oneByOne(action, queue) {
  const { state, past, method, path, test = () => true } = action
  const { jobs, others: due } = await collect(state, queue, test) // only "Run now" has a test
  const counted = new Set(jobs.map(j => j.index)), areDue = `${due === 1 ? "is" : "are"} already due, and will run once a worker is free.`
  if (!counted.size) return due ? `${plural(due, state + " job")} ${areDue}` : `No job is ${state} any more.`
  if (!confirmBulk(due ? { ...action, warning: ` ${figure(due)} more ${areDue}` } : action, queue, counted.size)) return

  const left = (await collect(state, queue, j => counted.has(j.index) && test(j))).jobs.reverse() // the question may have been open for long
  let changed = 0, failure
  await Promise.all(Array.from({ length: LANES }, async () => {
    while (left.length && !failure) {
      try {
        await ask(method, `${path}?id=${left.pop().url_id}`)
        showProgress(`${figure(++changed)} of ${plural(counted.size, "job")}…`)
      } catch (e) {
        if (e.status !== 404 && e.status !== 409) failure = e
      }
    }
  }))
  cursors = [0]
  if (failure) throw new Error(`Stopped after ${figure(changed)} of ${plural(counted.size, "job")}: ${failure.message}`)
  return `${past} ${plural(changed, "job")}.` + (changed < counted.size ? ` ${figure(counted.size - changed)} had changed meanwhile.` : "")
}

const runAllInJobd = (action, queue) => oneByOne({ ...action, method: "POST", path: "job/run", test: isDelayed }, queue)

function cancelAllInJobd(action, queue) {
  const many = backend.cancelable.includes(action.state) && backend.countOf(action.state, queue) > MAX_ONE_BY_ONE
  return many ? onServer(action, queue) : oneByOne({ ...action, method: "DELETE", path: "job" }, queue)
}
