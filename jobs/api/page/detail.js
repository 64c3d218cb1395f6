
// The panel with one job's details, which follows the job while it is open.
let opened = "" // its url_id

// exact decodes the stored bytes. Parsing them as JSON would round large numbers.
function exact(base64) {
  try {
    return utf8.decode(Uint8Array.from(atob(base64), c => c.charCodeAt(0)))
  } catch {
    return "base64: " + base64
  }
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

// chooseJob empties the panel, which appears when the job with that url_id has been loaded.
function chooseJob(id) {
  opened = id
  $("detail").hidden = true
  $("reschedule").reset()
  for (const part of ["controls", "facts", "errors"]) fill("detail-" + part, [])
}

function closeDetail(record) {
  chooseJob("")
  writeAddress(record)
}

// lookUp opens a job. In an outage it stays chosen, and the next refresh that succeeds shows it.
// A job that opens over the list gets an entry in the history, so that Back returns to the list.
async function lookUp(id) {
  chooseJob(id)
  writeAddress(parseAddress(location.hash).job ? "replaceState" : "pushState")
  try {
    showDetail({ id, job: await ask("GET", "job?id=" + id) })
  } catch (e) {
    if (opened === id && !e.outage) closeDetail("replaceState")
    throw e
  }
}

// lookUpEither opens the job with the first id, or if there is none, with the second.
async function lookUpEither(id, otherwise) {
  const exists = () => ask("GET", "job?id=" + id).then(() => true, e => e.status !== 404)
  return lookUp(id === otherwise || await exists() ? id : otherwise)
}

async function loadDetail() {
  const id = opened
  if (!id) return { id }
  return { id, job: await ask("GET", "job?id=" + id).catch(e => { if (e.status !== 404) throw e }) }
}

function showDetail({ id, job: j }) {
  if (!id || id !== opened) return
  $("detail").hidden = false
  $("reschedule-save").disabled = $("reschedule-due").disabled = j?.state !== "waiting"
  if (!j) {
    for (const b of $("detail-controls").querySelectorAll("button")) b.disabled = true
    return fill("detail-facts", [], "The job no longer exists. Its retention may have passed.")
  }
  fill("detail-controls", [[jobButtons(j)]])
  fill("detail-facts", [
    ["id", nameLabel(j.url_id)], ["queue", nameLabel(queueOf(j))], ["state", stateCell(j)], ["runs", `${j.runs || 0} of ${j.tries}`],
    ["failing since", moment(j.failing_since)], ["submitted", moment(j.submitted)], ["due", moment(j.due)],
    ["last start", moment(j.started)], ["ended", moment(j.ended)], ["priority", j.priority ? String(j.priority) : ""],
    ["timeout", j.timeout_ms ? j.timeout_ms / 1000 + " s" : ""], ["worker", j.worker && label(j.worker)],
    ["payload", j.payload_base64 && pre(exact(j.payload_base64))],
    ["output", lastOutput(j)],
  ].filter(([, value]) => value))
  fill("detail-errors", (j.errors ?? []).toReversed().map(e => [
    `run ${e.run}`, element("div", {}, styled("dim", `${clock(e.at)} on ${visible(e.worker)}`),
      element("div", { className: "bad" }, visible(e.reason ?? "")), outputOf(e)),
  ]), "none")
}

onSubmit("lookup", () => lookUpEither(typed($("id").value), encode($("id").value)))
onSubmit("reschedule", async () => {
  const due = new Date($("reschedule-due").value)
  await ask("POST", "job/reschedule?id=" + opened, { due })
  return `The job is due on ${clock(due)}.`
})
$("close").onclick = () => closeDetail("pushState")
addEventListener("keydown", event => { if (event.key === "Escape" && opened) closeDetail("pushState") })
