
// The backend for jobd. The one for a set, in set.js, has the same members.
const backend = {
  server: "cluster",
  url: path => path,
  notFound: "No such job. Its retention may have passed.", // replaces the server's text for status 404
  whyGone: "Its retention may have passed.",

  states: ["failed", "retrying", "waiting", "ready", "delayed", "running", "done", "canceled"], // of the filter
  counted: ["ready", "delayed", "running", "retrying", "failed"], // the columns of a queue
  backlog: ["ready", "delayed", "running"],
  rates: ["submitted", "done", "failures"],
  cancelable: ["waiting", "running", "failed"],
  reschedulable: ["waiting"],
  givenUp: "failed",
  later: "delayed",
  deleted: "canceled", // what a job that was given up is after "Delete"
  knowsFailingSince: true,

  start() {
    document.title = $("name").textContent = "jobd"
    onSubmit("retention", saveRetention)
  },

  loadStats: () => ask("GET", "stats"),
  showStats: showCluster,
  queueNames: async () => (stats ?? await backend.loadStats()).queues.map(q => q.url_name),
  failingQueues: () => stats.queues.filter(failingIn).sort((a, b) => b.retrying - a.retrying || b.failed - a.failed),
  limitsOf: queue => stats.queues.find(q => q.url_name === queue)?.limits,
  countIn: (q, state) => state === "ready" ? q.waiting : state === "waiting" ? q.waiting + q.delayed : q[state],
  // countOf returns the number of jobs in a state, in one queue or in all.
  countOf: (state, queue) => stats.queues.filter(q => !queue || q.url_name === queue).reduce((sum, q) => sum + backend.countIn(q, state), 0),

  // A key identifies a job in the page and its address.
  keyOf: j => j.url_id,
  keyForLookup: id => id,
  keyInAddress: (text, read) => read(text),
  queryOf: key => "id=" + key,

  loadJobs: loadJobsOfJobd,
  sampleJobs,
  stateOf: j => j.state !== "waiting" ? j.state : j.failing_since ? "retrying" : isDelayed(j) ? "delayed" : "ready",
  futureDue: j => isDelayed(j) && j.due,
  runsOf: j => `${j.runs || 0}/${j.tries}`,
  errorOf: j => errorLine(j.errors?.at(-1) ?? { output: j.output }),
  lastEvent,
  factsOf: factsInJobd,
  showErrors,

  submit: submitToJobd,
  runAll: runAllInJobd,
  cancelAll: cancelAllInJobd,
}

function showCluster() {
  fill("workers", stats.workers.map(w => [label(w.name), w.role, label(w.role === "worker" ? w.info : ""), w.addr, clock(w.since)]), "none")
  $("full").textContent = stats.full ? `Submits are refused: ${stats.full}.` : ""
  $("keep-done").defaultValue = stats.retention.done_ms / HOUR // leaves an edited field alone
  $("keep-failed").defaultValue = stats.retention.failed_ms / HOUR
  const down = stats.unreachable ?? [], nodes = plural(stats.nodes.length, "node")
  const health = down.length ? `; ${down.length} of ${nodes} ${down.length === 1 ? "is" : "are"} down: ${down.join(", ")}` : `, of ${nodes}`
  report("state", `the leader is ${stats.primary}${health}`, down.length > 0)
}

// submitToJobd submits the form's job. given says that the user has chosen its id.
async function submitToJobd(job, given, open) {
  const id = job.url_id, replace = $("new-replace").checked
  if (replace && !given) throw new Error("Enter the id of the job to replace.")
  if (replace && !confirm(`Replace job ${shown(id)}? This erases its payload, output and errors.`)) return
  const unchanged = `Job ${shown(id)} already exists and is unchanged`
  const remedy = `Choose another id, or tick "Replace an ended job" once it has ended.`
  const { state, [STATUS]: status } = await ask("POST", "jobs", { ...job, replace, request_id: replace ? formID : "" })
    .catch(e => { throw e.status === 409 && !replace ? new Error(`${unchanged}: it has another queue or payload. ${remedy}`) : e })
  if (replace) formID = "" // a further replacement is a new request
  await open(id)
  if (["done", "failed", "canceled"].includes(state)) throw new Error(`${unchanged}, and will not run: its state is ${state}. ${remedy}`)
  if (status === 200 && given && !replace) throw new Error(`${unchanged}: its state is ${state}. ${remedy}`)
  return submitted(id)
}

async function saveRetention() {
  const ids = ["keep-done", "keep-failed"]
  const [done_ms, failed_ms] = ids.map(id => editedValue(id, hours => Math.round(hours * HOUR)))
  if (!done_ms && !failed_ms) return "No retention was edited."
  if (ids.some(id => +$(id).value < +$(id).defaultValue) && !confirm("A shorter retention deletes older jobs. Continue?")) return
  await ask("PUT", "retention", { done_ms, failed_ms })
  resetForm("retention")
  return "Retention saved."
}
