
// The panel with one job's details, which follows the job while it is open.
let opened = "" // its url_id

// exact decodes the stored bytes. Parsing them as JSON would round large numbers.
function exact(base64) {
  try {
    return new TextDecoder("utf-8", { fatal: true }).decode(Uint8Array.from(atob(base64), c => c.charCodeAt(0)))
  } catch {
    return "base64: " + base64
  }
}

function closeDetail() {
  opened = ""
  $("detail").hidden = true
  for (const part of ["controls", "facts", "errors"]) fill("detail-" + part, [])
}

async function lookUp(id) {
  closeDetail()
  opened = id
  try {
    showDetail({ id, job: await ask("GET", "job?id=" + id) })
  } catch (e) {
    if (opened === id) closeDetail()
    throw e
  }
}

async function loadDetail() {
  const id = opened
  if (!id) return { id }
  return { id, job: await ask("GET", "job?id=" + id).catch(e => { if (e.status !== 404) throw e }) }
}

function showDetail({ id, job: j }) {
  if (!id || id !== opened) return
  $("reschedule-save").disabled = $("reschedule-due").disabled = !modern() || j?.state !== "waiting"
  if (!j) {
    for (const b of $("detail-controls").querySelectorAll("button")) b.disabled = true
    return fill("detail-facts", [], "The job no longer exists. Its retention may have passed.")
  }
  fill("detail-controls", [[jobButtons(j)]])
  fill("detail-facts", [
    ["id", label(j.id)], ["queue", label(j.queue)], ["state", stateCell(j)], ["runs", `${j.runs || 0} of ${j.tries}`],
    ["failing since", moment(j.failing_since)], ["submitted", moment(j.submitted)], ["due", moment(j.due)],
    ["last start", moment(j.started)], ["ended", moment(j.ended)], ["priority", j.priority ? String(j.priority) : ""],
    ["timeout", j.timeout_ms ? j.timeout_ms / 1000 + " s" : ""], ["worker", j.worker && label(j.worker)],
    ["payload", j.payload_base64 && pre(exact(j.payload_base64))],
    ["output", j.output && j.output !== j.errors?.at(-1).output && pre(j.output)],
  ].filter(([, value]) => value))
  fill("detail-errors", (j.errors ?? []).toReversed().map(e => [
    `run ${e.run}`, element("div", {}, styled("dim", `${clock(e.at)} on ${visible(e.worker)}`),
      element("div", { className: "bad" }, visible(e.reason ?? "")), pre(e.output)),
  ]), modern() ? "none" : "To record errors, upgrade every node.")
  $("detail").hidden = false
}

onSubmit("lookup", () => lookUp(encodeURIComponent($("id").value)))
onSubmit("reschedule", async () => {
  const due = new Date($("reschedule-due").value)
  await ask("POST", "job/reschedule?id=" + opened, { due })
  return `The job is due on ${clock(due)}.`
})
$("close").onclick = closeDetail
addEventListener("keydown", event => { if (event.key === "Escape") closeDetail() })
