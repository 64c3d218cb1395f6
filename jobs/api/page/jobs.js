
// The list of jobs, with its filters and paging.
const PAGE_SIZE = 100, MAX_COUNT = 1000, CANCELABLE = ["waiting", "running", "failed"]
const MAX_SEARCHED = 50 * MAX_COUNT // waiting jobs that are read for one page of ready or delayed ones
let cursors = [0] // the "after" of each page up to the current one
let turned = false // the table still shows another page or view, none of whose rows should stay

function listJobs(state, queue, order, after, count) {
  if (state === "ready" || state === "delayed") return searchWaiting(state, queue, order, after, count)
  const filter = state === "retrying" ? "retrying=true" : "state=" + state
  return ask("GET", `jobs?${filter}&queue=${queue}&order=${order}&after=${after}&count=${count}`)
}

// searchWaiting picks the ready or the delayed jobs, which the server lists together.
async function searchWaiting(state, queue, order, after, count) {
  const jobs = [], total = countOf(state, queue)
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

// loadJobs merges two lists for the default view. A cursor is a job's index, so it fits both.
async function loadJobs() {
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

// stateCell tells apart the kinds of waiting jobs.
function stateCell(j) {
  const state = j.state !== "waiting" ? j.state : j.failing_since ? "retrying" : isDelayed(j) ? "delayed" : "ready"
  return td("", styled(state, state), isDelayed(j) ? " " + relative(j.due) : "")
}

function lastEvent(j) {
  const events = [j.submitted, j.started, j.errors?.at(-1).at, j.ended].filter(Boolean)
  return moment(events.sort((a, b) => Date.parse(a) - Date.parse(b)).at(-1))
}

const jobLink = (j, text) => element("a", { href: "#job=" + j.url_id }, text)

function jobButtons(j) {
  const name = shown(j.url_id), failed = j.state === "failed"
  const change = (method, path, done, question) => async id => {
    if (question && !confirm(question)) return
    await ask(method, `${path}?id=${id}`)
    return `Job ${name} ${done}.`
  }
  const cancel = failed ? "Delete" : "Cancel"
  return [
    button("Retry", j.url_id, change("POST", "job/retry", "will run again"), failed),
    button("Run now", j.url_id, change("POST", "job/run", "is ready to run"), isDelayed(j)),
    button(cancel, j.url_id, change("DELETE", "job", "is canceled", `${cancel} job ${name}? This erases its payload, and it cannot be retried.`),
      CANCELABLE.includes(j.state)),
  ]
}

function showJobs({ jobs, next }) {
  const state = $("filter-state").value
  if (turned && $("jobs").contains(pointed ?? null)) pointed = undefined
  turned = false
  fill("jobs", jobs.map(j => [
    jobLink(j, shown(j.url_id)), nameLabel(queueOf(j)), stateCell(j), td("n", `${j.runs || 0}/${j.tries}`), lastEvent(j),
    pre(j.state === "done" ? lastLine(linesOf(j.output)) : errorLine(lastError(j))), [button("Details", j.url_id, lookUp), ...jobButtons(j)],
  ]), next ? "none so far; press Next to search on" : "none")
  $("page").textContent = "page " + cursors.length
  $("previous").disabled = cursors.length === 1
  $("next").disabled = !next
  $("next").onclick = () => turn([...cursors, next])
  const queue = $("filter-queue").value, any = state => countOf(state, queue) > 0
  $("retry-all").disabled = !["failed", "failing"].includes(state) || !any("failed")
  $("run-all").disabled = !["failing", "retrying", "delayed"].includes(state) || !any(state === "delayed" ? state : "retrying")
  $("cancel-all").disabled = ![...CANCELABLE, "ready", "delayed", "retrying"].includes(state) || !any(state)
}

function turn(to, record = "replaceState") {
  cursors = to
  turned = true
  for (const id of ["previous", "next", "retry-all", "run-all", "cancel-all"]) $(id).disabled = true
  writeAddress(record)
  show()
}

// usualOrder lists waiting jobs in the order of their submission, and others newest first.
const usualOrder = state => ["waiting", "ready", "delayed"].includes(state) ? "oldest" : "newest"

function chooseState() {
  $("filter-order").value = usualOrder($("filter-state").value)
  turn([0])
}

$("filter-state").onchange = chooseState
$("filter-queue").onchange = $("filter-order").onchange = () => turn([0])
$("previous").onclick = () => turn(cursors.slice(0, -1))
