
// The forms that submit a job and change settings.
let formID // random; kept until the form is edited, so that a retry or a double click makes one job

async function submitJob() {
  const claim = takeTurn()
  formID ||= Array.from(crypto.getRandomValues(new Uint8Array(16)), b => b.toString(16).padStart(2, "0")).join("")
  const payload = new TextEncoder().encode($("new-payload").value)
  const given = confirmedName($("new-id").value), queue = await confirmedQueue($("new-queue").value)
  return backend.submit({
    url_id: given || formID, url_queue: queue, tries: +$("new-tries").value, timeout_ms: Math.round($("new-timeout").value * 1000),
    payload_base64: btoa(Array.from(payload, b => String.fromCharCode(b)).join("")),
  }, Boolean(given), key => lookUp(key, claim))
}

const submitted = id => `Job ${shown(id)} is submitted. Edit the form to submit another.`

// The fields of settings show the current values as their defaults, which leaves an edited field alone.
// Only edited fields are saved, since someone else may just have changed the others.
const edited = new Set()
const isEdited = field => edited.has(field) || field.value !== field.defaultValue
const editedValue = (id, convert = Number) => isEdited($(id)) ? convert($(id).value) : undefined

function resetForm(id) {
  for (const field of $(id).elements) edited.delete(field)
  $(id).reset()
}

function fillLimits(limits = stats && backend.limitsOf(typed($("limits-queue").value))) {
  $("limits-running").defaultValue = limits?.max_running || ""
  $("limits-rate").defaultValue = limits?.max_rate || ""
}

function resetLimits(urlName, limits) {
  resetForm("limits")
  $("limits-queue").value = shown(urlName)
  fillLimits(limits)
}

function editLimits(urlName) {
  resetLimits(urlName)
  $("limits-running").focus()
}

async function saveLimits() {
  const queue = typed($("limits-queue").value), change = { max_running: editedValue("limits-running"), max_rate: editedValue("limits-rate") }
  if (change.max_running === undefined && change.max_rate === undefined) return "No limit was edited."
  const doubt = await doubtAbout(queue)
  if (doubt && !confirm(`${doubt} Save the limits for ${shown(queue)} anyway?`)) throw new Error(`Nothing was saved. ${doubt}`)
  const limits = await ask("PUT", "queue/limits?queue=" + queue, change)
  resetLimits(queue, limits)
  return `Limits saved for ${shown(queue)}: ${describeLimits(limits) || "none"}. ${doubt}`.trim()
}

onSubmit("new", submitJob)
onSubmit("limits", saveLimits)
$("new").oninput = () => { formID = "" }
$("limits").oninput = $("retention").oninput = event => edited.add(event.target)
$("limits-queue").oninput = $("limits-queue").onchange = () => fillLimits()
