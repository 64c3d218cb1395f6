
// The forms that submit a job and change settings.
let formID // random; kept until the form is edited, so that a retry or a double click makes one job

async function submitJob() {
  formID ||= Array.from(crypto.getRandomValues(new Uint8Array(16)), b => b.toString(16).padStart(2, "0")).join("")
  const payload = new TextEncoder().encode($("new-payload").value), replace = $("new-replace").checked
  const given = typed($("new-id").value), id = given || formID
  if (replace && !given) throw new Error("Enter the id of the job to replace.")
  if (replace && !confirm(`Replace job ${shown(id)}? This erases its payload, output and errors.`)) return
  const unchanged = `Job ${shown(id)} already exists and is unchanged`
  const remedy = `Choose another id, or tick "Replace an ended job" once it has ended.`
  const { state, [STATUS]: status } = await ask("POST", "jobs", {
    url_id: id, url_queue: typed($("new-queue").value), replace, request_id: replace ? formID : "",
    tries: +$("new-tries").value, timeout_ms: Math.round($("new-timeout").value * 1000),
    payload_base64: btoa(Array.from(payload, b => String.fromCharCode(b)).join("")),
  }).catch(e => { throw e.status === 409 && !replace ? new Error(`${unchanged}: it has another queue or payload. ${remedy}`) : e })
  if (replace) formID = "" // a further replacement is a new request
  await lookUp(id)
  if (["done", "failed", "canceled"].includes(state)) throw new Error(`${unchanged}, and will not run: its state is ${state}. ${remedy}`)
  if (status === 200 && given && !replace) throw new Error(`${unchanged}: its state is ${state}. ${remedy}`)
  return `Job ${shown(id)} is submitted. Edit the form to submit another.`
}

// The fields of settings show the current values as their defaults, which leaves an edited field alone.
// Only edited fields are saved, since someone else may just have changed the others.
const edited = new Set()
const isEdited = field => edited.has(field) || field.value !== field.defaultValue
const editedValue = (id, convert = Number) => isEdited($(id)) ? convert($(id).value) : undefined

function resetForm(id) {
  for (const field of $(id).elements) edited.delete(field)
  $(id).reset()
}

function fillLimits(limits = stats?.queues.find(q => q.url_name === typed($("limits-queue").value))?.limits) {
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
  const limits = await ask("PUT", "queue/limits?queue=" + queue, change)
  resetLimits(queue, limits)
  return `Limits saved for ${shown(queue)}: ${describeLimits(limits) || "none"}.`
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

onSubmit("new", submitJob)
onSubmit("limits", saveLimits)
onSubmit("retention", saveRetention)
$("new").oninput = () => { formID = "" }
$("limits").oninput = $("retention").oninput = event => edited.add(event.target)
$("limits-queue").oninput = $("limits-queue").onchange = () => fillLimits()
