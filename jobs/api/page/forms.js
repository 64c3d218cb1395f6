
// The forms that submit a job and change settings.
let formID // random; kept until the form is edited, so that a retry or a double click makes one job

async function submitJob() {
  formID ||= Array.from(crypto.getRandomValues(new Uint8Array(16)), b => b.toString(16).padStart(2, "0")).join("")
  const payload = new TextEncoder().encode($("new-payload").value), given = $("new-id").value, replace = $("new-replace").checked
  if (replace && !given) throw new Error("Enter the id of the job to replace.")
  if (replace && !confirm(`Replace job ${visible(given)}? This erases its payload, output and errors.`)) return
  const { id, state } = await ask("POST", "jobs", {
    id: given || formID, queue: $("new-queue").value, replace, request_id: replace ? formID : "",
    tries: +$("new-tries").value, timeout_ms: Math.round($("new-timeout").value * 1000),
    payload_base64: btoa(Array.from(payload, b => String.fromCharCode(b)).join("")),
  })
  if (replace) formID = "" // a further replacement is a new request
  await lookUp(encodeURIComponent(id))
  if (["done", "failed", "canceled"].includes(state)) {
    throw new Error(`Job ${visible(id)} already exists and will not run: its state is ${state}. Replace it, or choose another id.`)
  }
  return `Job ${visible(id)} is submitted. Edit the form to submit another.`
}

// limitsQueue finds a queue by its displayed name, which may differ from its bytes.
const limitsQueue = () => stats?.queues.find(q => visible(q.name) === $("limits-queue").value)

function fillLimits() {
  const limits = limitsQueue()?.limits
  $("limits-running").value = limits?.max_running || ""
  $("limits-rate").value = limits?.max_rate || ""
}

function editLimits(urlName) {
  $("limits-queue").value = visible(stats.queues.find(q => q.url_name === urlName).name)
  fillLimits()
  $("limits-running").focus()
}

async function saveLimits() {
  const queue = limitsQueue()?.url_name ?? encodeURIComponent($("limits-queue").value)
  const limits = await ask("PUT", "queue/limits?queue=" + queue, { max_running: +$("limits-running").value, max_rate: +$("limits-rate").value })
  return `Limits saved: ${describeLimits(limits) || "none"}.`
}

async function saveRetention() {
  const fields = [$("keep-done"), $("keep-failed")]
  if (fields.some(f => +f.value < +f.defaultValue) && !confirm("A shorter retention deletes older jobs. Continue?")) return
  const [done_ms, failed_ms] = fields.map(f => Math.round(f.value * HOUR))
  await ask("PUT", "retention", { done_ms, failed_ms })
  $("retention").reset()
  return "Retention saved."
}

onSubmit("new", submitJob)
onSubmit("limits", saveLimits)
onSubmit("retention", saveRetention)
$("new").oninput = () => { formID = "" }
$("limits-queue").onchange = () => { if (describeLimits(limitsQueue()?.limits ?? {})) fillLimits() }
