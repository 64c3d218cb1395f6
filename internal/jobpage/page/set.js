
// The backend for a set of queues. The one for jobd, in jobd.js, explains the members.
const SET = new URLSearchParams(location.search).get("set") ?? "" // "" = the first
const TIME_OF = { waiting: "waits since", scheduled: "due", retrying: "due", running: "renewed", dead: "died", done: "finished" }

const backend = {
  server: "server",
  url: path => `?set=${encode(SET)}&route=${path.replace("?", "&")}`,
  whyGone: "It has finished, or was canceled.",

  states: ["dead", "retrying", "waiting", "scheduled", "running", "done"],
  counted: ["waiting", "scheduled", "running", "retrying", "dead"],
  backlog: ["waiting", "scheduled", "running"],
  rates: [],
  cancelable: ["waiting", "scheduled", "retrying", "running", "dead"],
  reschedulable: ["waiting", "scheduled", "retrying"],
  givenUp: "dead",
  later: "scheduled",
  deleted: "deleted",

  start: startSet,
  loadStats: loadSet,
  showStats: showSet,
  queueNames: async () => (await ask("GET", "names")).names,
  failingQueues: () => stats.failing,
  limitsOf: queue => findQueue(queue)?.limits,
  countIn: (q, state) => q[state],
  countOf: (state, queue) => (queue ? findQueue(queue) : stats.total)?.[state] ?? 0,

  // An id is unique only in its queue, so a key is QUEUE/ID. With an empty queue, the server searches for the id.
  keyOf: j => `${queueOf(j)}/${j.url_id}`,
  keyForLookup: id => `${typed($("lookup-queue").value) || $("filter-queue").value}/${id}`,
  keyInAddress: (text, read) => text.match(/^(?:(.*?)\/)?(.*)$/s).slice(1).map(part => read(part ?? "")).join("/"),
  queryOf: key => "queue=" + key.replace("/", "&id="),

  loadJobs: () => listInSet($("filter-state").value, $("filter-queue").value, cursors.at(-1)),
  sampleJobs: async (q, state) => (await listInSet(state, q.url_name)).jobs,
  stateOf: j => j.state,
  futureDue: j => ["scheduled", "retrying"].includes(j.state) && j.time,
  runsOf: j => String(j.runs),
  errorOf: j => errorLine({ reason: linesOf(j.error)[0] }),
  lastEvent: j => j.time ? `${TIME_OF[j.state]} ${clock(j.time)}` : "",
  factsOf: j => [
    ["task", j.task && label(j.task)], ["runs", `${j.runs} ended`], [TIME_OF[j.state], moment(j.time)], ["worker", j.worker && label(j.worker)],
    ["last error", j.error && element("pre", { className: "bad" }, j.error)],
    ["headers", j.headers && pre(Object.entries(j.headers).map(([name, value]) => visible(`${name}: ${value}`)).join("\n"))],
    ["payload", j.payload_base64 && pre(exact(j.payload_base64))], ["output", j.output_base64 && pre(exact(j.output_base64))],
  ],

  submit: submitToSet,
  runAll: onServer,
  cancelAll: onServer,
}

const listInSet = (state, queue, after) => ask("GET", `jobs?state=${state}&queue=${queue}&after=${after || ""}`)

async function submitToSet(job, given, open) {
  const { [STATUS]: status } = await ask("POST", "jobs", { ...job, task: $("new-task").value, random_id: !given })
  await open(backend.keyOf(job)).catch(e => { if (e.status !== 404) throw e }) // it may have finished already
  if (status === 200 && given) throw new Error(`Job ${shown(job.url_id)} already exists and is unchanged. Choose another id.`)
  return submitted(job.url_id)
}
