
// The list of jobs, with its filters and paging.
const PAGE_SIZE = 100
let cursors = [0] // the "after" of each page up to the current one
let turned = false // the table still shows another page or view, none of whose rows should stay

function stateCell(j) {
  const state = backend.stateOf(j), due = backend.futureDue(j)
  return td("state", styled(state, state), due ? " " + relative(due) : "")
}

const jobLink = (key, text) => element("a", { href: "#job=" + key }, text)

function jobButtons(j) {
  const name = shown(j.url_id), key = backend.keyOf(j), givenUp = j.state === backend.givenUp
  const change = (method, path, outcome, done, question) => async () => {
    if (question && !confirm(question)) return
    await ask(method, `${path}?${backend.queryOf(key)}`)
    outcomes.set(key, outcome)
    return `Job ${name} ${done}.`
  }
  const [cancel, canceled] = givenUp ? ["Delete", backend.deleted] : ["Cancel", "canceled"]
  return [
    actionButton("Retry", key, change("POST", "job/retry", "retried", "will run again"), givenUp),
    actionButton("Run now", key, change("POST", "job/run", "made ready", "is ready to run"), Boolean(backend.futureDue(j))),
    actionButton(cancel, key, change("DELETE", "job", canceled, "is " + canceled, `${cancel} job ${name}? This erases its payload, and it cannot be retried.`),
      backend.cancelable.includes(j.state)),
  ]
}

function showJobs({ jobs, next }) {
  const state = $("filter-state").value
  if (turned && $("jobs").contains(pointed ?? null)) pointed = undefined
  turned = false
  fill("jobs", jobs.map(j => [
    jobLink(backend.keyOf(j), shown(j.url_id)), nameLabel(queueOf(j)), stateCell(j), td("n", backend.runsOf(j)), backend.lastEvent(j),
    pre(j.state === "done" ? lastLine(linesOf(j.output)) : backend.errorOf(j)), [button("Details", backend.keyOf(j), lookUp), ...jobButtons(j)],
  ]), next ? "none so far; press Next to search on" : "none")
  $("page").textContent = "page " + cursors.length
  $("previous").disabled = cursors.length === 1
  $("next").disabled = !next
  $("next").onclick = () => turn([...cursors, next])
  const queue = $("filter-queue").value, any = state => backend.countOf(state, queue) > 0
  $("retry-all").disabled = ![backend.givenUp, "failing"].includes(state) || !any(backend.givenUp)
  $("run-all").disabled = !["failing", "retrying", backend.later].includes(state) || !any(stateToRun(state))
  $("cancel-all").disabled = ![...backend.cancelable, ...backend.counted].includes(state) || !any(state)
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
