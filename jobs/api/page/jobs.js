
// The list of jobs, with its filters, paging and bulk actions.
const PAGE_SIZE = 100, CANCELABLE = ["waiting", "running", "failed"]
let cursors = [0] // the "after" of each page up to the current one

function listJobs(state, queue, order, after, count) {
  const filter = state === "retrying" ? "retrying=true" : "state=" + state
  return ask("GET", `jobs?${filter}&queue=${queue}&order=${modern() ? order : "oldest"}&after=${after}&count=${count}`)
}

// loadJobs merges two lists for the default view. A cursor is a job's index, so it fits both.
async function loadJobs() {
  const state = $("filter-state").value, order = $("filter-order").value
  const list = state => listJobs(state, $("filter-queue").value, order, cursors.at(-1), PAGE_SIZE)
  if (state !== "failing") return list(state)
  const pages = await Promise.all(["failed", "retrying"].filter(s => stats.queues.some(q => q[s])).map(list))
  const sign = order === "newest" && modern() ? -1 : 1
  const all = [...new Map(pages.flatMap(p => p.jobs).map(j => [j.index, j])).values()].sort((a, b) => sign * (a.index - b.index))
  const jobs = all.slice(0, PAGE_SIZE)
  return { jobs, next: all.length > PAGE_SIZE || pages.some(p => p.next) ? jobs.at(-1).index : 0 }
}

const isDelayed = j => j.state === "waiting" && Date.parse(j.due) > Date.now()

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
  const name = visible(j.id), failed = j.state === "failed"
  const change = (method, path, done, question) => async id => {
    if (question && !confirm(question)) return
    await ask(method, `${path}?id=${id}`)
    return `Job ${name} ${done}.`
  }
  const cancel = failed ? "Delete" : "Cancel"
  return [
    button("Retry", j.url_id, change("POST", "job/retry", "will run again"), failed),
    button("Run now", j.url_id, change("POST", "job/run", "is ready to run"), modern() && isDelayed(j)),
    button(cancel, j.url_id, change("DELETE", "job", "is canceled", `${cancel} job ${name}? This erases its payload, and it cannot be retried.`),
      CANCELABLE.includes(j.state)),
  ]
}

function showJobs({ jobs, next }) {
  const state = $("filter-state").value
  fill("jobs", jobs.map(j => [
    jobLink(j, visible(j.id)), label(j.queue), stateCell(j), td("n", `${j.runs || 0}/${j.tries}`), lastEvent(j),
    pre(j.state === "done" && j.output ? lastLine(j.output) : errorLine(lastError(j))), [button("Details", j.url_id, lookUp), ...jobButtons(j)],
  ]), "none")
  $("filter-order").disabled = !modern()
  if (!modern()) $("filter-order").value = "oldest"
  $("page").textContent = "page " + cursors.length
  $("previous").disabled = cursors.length === 1
  $("next").disabled = !next
  $("next").onclick = () => turn([...cursors, next])
  const queue = $("filter-queue").value, anyFailed = stats.queues.some(q => q.failed && (!queue || q.url_name === queue))
  $("retry-all").disabled = !anyFailed || !["failed", "failing"].includes(state)
  $("cancel-all").disabled = !jobs.length || !CANCELABLE.includes(state)
}

function turn(to) {
  cursors = to
  for (const id of ["previous", "next", "retry-all", "cancel-all"]) $(id).disabled = true
  show()
}

// chooseState lists waiting jobs in the order of their submission, and others newest first.
function chooseState() {
  $("filter-order").value = $("filter-state").value === "waiting" ? "oldest" : "newest"
  turn([0])
}

async function bulk(verb, past, state, warning = "") {
  const queue = $("filter-queue").selectedOptions[0]
  if (!confirm(`${verb} every ${state} job in ${queue.value && "queue "}${queue.text}, on all pages?${warning}`)) return
  const { count } = await ask("POST", `jobs/${verb.toLowerCase()}?state=${state}&${queue.value ? "queue=" + queue.value : "all=true"}`)
  cursors = [0]
  return `${past} ${plural(count, "job")}.`
}

$("filter-state").onchange = chooseState
$("filter-queue").onchange = $("filter-order").onchange = () => turn([0])
$("previous").onclick = () => turn(cursors.slice(0, -1))
$("retry-all").onclick = () => act(() => bulk("Retry", "Retried", "failed"))
$("cancel-all").onclick = () => act(() => bulk("Cancel", "Canceled", $("filter-state").value, " This erases their payloads."))
