
// The panel with one job's details, which follows the job while it is open.
let opened = "" // its key
let opener // the control that had the focus before
let turns = 0, owner = 0 // the number of actions that may open or close a job, and the latest that has done so

// takeTurn is called when such an action begins. It returns a function that claims the panel for the action,
// and reports false if a later one has claimed it.
function takeTurn() {
  const mine = ++turns
  return () => (owner = Math.max(owner, mine)) === mine
}

// exact decodes the stored bytes. Parsing them as JSON would round large numbers.
function exact(base64) {
  try {
    return utf8.decode(Uint8Array.from(atob(base64), c => c.charCodeAt(0)))
  } catch {
    return "base64: " + base64
  }
}

// chooseJob empties the panel, which appears when the job with that key has been loaded.
function chooseJob(key) {
  const hadFocus = $("detail").contains(document.activeElement)
  if (!hadFocus) opener = document.activeElement
  opened = key
  $("detail").hidden = true
  $("reschedule").reset()
  for (const part of ["controls", "facts", "errors"]) fill("detail-" + part, [])
  keepPlace(makeRoom)
  if (hadFocus) (opener.isConnected ? opener : successor(opener, document) ?? $("jobs-heading")).focus({ preventScroll: true })
}

// makeRoom narrows the page beside an open panel, and keeps the control that has opened it at its height.
function makeRoom() {
  const top = () => opener.getBoundingClientRect().top, before = top()
  document.body.classList.toggle("beside-detail", Boolean(opened))
  scrollBy(0, top() - before)
}

function closeDetail(record) {
  chooseJob("")
  writeAddress(record)
}

const loadJob = key => ask("GET", "job?" + backend.queryOf(key))

// lookUp opens a job. In an outage it stays chosen, and the next refresh that succeeds shows it.
// A job that opens over the list gets an entry in the history, so that Back returns to the list.
async function lookUp(key, claim = takeTurn()) {
  if (!claim()) return
  chooseJob(key)
  writeAddress(parseAddress(location.hash).job ? "replaceState" : "pushState")
  try {
    const job = await loadJob(key)
    if (!claim()) return
    showDetail({ key: opened, job })
    writeAddress("replaceState")
    $("detail").focus({ preventScroll: true })
  } catch (e) {
    if (!claim()) return
    if (!e.outage) closeDetail("replaceState")
    throw e
  }
}

// lookUpAny opens the first job that exists among those with the keys.
async function lookUpAny(keys, claim) {
  const distinct = [...new Set(keys)]
  for (const key of distinct.slice(0, -1)) {
    if (await loadJob(key).then(() => true, e => e.status !== 404)) return lookUp(key, claim)
  }
  return lookUp(distinct.at(-1), claim)
}

// lookUpTyped also tries the id without the white space that comes with copying it.
async function lookUpTyped() {
  const text = $("id").value, trimmed = trim(text), keysOf = text => [typed(text), encode(text)].map(backend.keyForLookup)
  const claim = takeTurn()
  try {
    await lookUpAny(keysOf(text), claim)
  } catch (e) {
    if (e.status !== 404 || trimmed === text || !trimmed) throw e
    const cause = "The id that you entered begins or ends with white space"
    await lookUpAny(keysOf(trimmed), claim).catch(e => { throw e.status === 404 ? new Error(`${e.message} ${cause}, but there is none without it either.`) : e })
    if (claim()) return `${cause}. This is the job without it.`
  }
}

async function loadDetail() {
  const key = opened
  if (!key) return { key }
  return { key, job: await loadJob(key).catch(e => { if (e.status !== 404) throw e }) }
}

function showDetail({ key, job: j }) {
  if (!key || key !== opened) return
  $("detail").hidden = false
  $("reschedule-save").disabled = $("reschedule-due").disabled = !backend.reschedulable.includes(j?.state)
  if (!j) {
    for (const b of $("detail-controls").querySelectorAll("button")) b.disabled = true
    return fill("detail-facts", [], "The job no longer exists. " + backend.whyGone)
  }
  opened = backend.keyOf(j) // the key may have lacked the queue
  fill("detail-controls", [[jobButtons(j)]])
  const facts = [["id", nameLabel(j.url_id)], ["queue", nameLabel(queueOf(j))], ["state", stateCell(j)], ...backend.factsOf(j)]
  fill("detail-facts", facts.filter(([, value]) => value))
  backend.showErrors?.(j)
}

onSubmit("lookup", lookUpTyped)
onSubmit("reschedule", async () => {
  const due = new Date($("reschedule-due").value)
  await ask("POST", "job/reschedule?" + backend.queryOf(opened), { due })
  return `The job is due on ${clock(due)}.`
})
$("close").onclick = () => {
  owner = ++turns
  closeDetail("pushState")
}
addEventListener("keydown", event => { if (event.key === "Escape" && opened) $("close").click() })
