
// The actions on all jobs of the list, on all its pages.

function confirmBulk({ verb, state, warning = "" }, queue, count, further = "") {
  showProgress("")
  return confirm(`${verb} ${plural(count, state + " job")} in ${queue ? "queue " + shown(queue) : "all queues"}${further}?${warning}`)
}

// onServer changes all jobs in a state with one request.
async function onServer(action, queue) {
  const counted = backend.countOf(action.state, queue)
  if (!counted) return `No job is ${action.state} any more.`
  if (!confirmBulk(action, queue, counted, ", and any that join them meanwhile")) return
  showProgress(`Changing ${plural(counted, "job")}…`)
  const { count } = await ask("POST", `jobs/${action.route}?state=${action.state}&${queue ? "queue=" + queue : "all=true"}`)
  cursors = [0]
  return `${action.past} ${plural(count, "job")}.`
}

let bulkRuns = false

function onBulk(id, run) {
  $(id).onclick = () => act(async () => {
    if (bulkRuns) return showProgress("Another bulk action is still running.")
    const state = $("filter-state").value, queue = $("filter-queue").value
    bulkRuns = true
    try {
      stats = await backend.loadStats({ exact: true })
      return await run(state, queue)
    } finally {
      bulkRuns = false
      showProgress("")
    }
  })
}

// stateToRun returns the state of the jobs that "Run all now" takes from a view.
const stateToRun = view => view === backend.later ? view : "retrying"

onBulk("retry-all", (_, queue) => onServer({ verb: "Retry", past: "Retried", route: "retry", state: backend.givenUp }, queue))
onBulk("run-all", (view, queue) => backend.runAll({ verb: "Run now", past: "Made ready", route: "run", state: stateToRun(view) }, queue))
onBulk("cancel-all", (state, queue) =>
  backend.cancelAll({ verb: "Cancel", past: "Canceled", route: "cancel", state, warning: " This erases their payloads." }, queue))
