"use strict"
const $ = id => document.getElementById(id)
const HOUR = 3600e3, CANCELABLE = ["waiting", "running", "failed"]
let before // the previous stats, for the rates
let cursors = [0] // the "after" of each page up to the current one
let generatedID // of the job in the submit form
let latest = 0 // numbers the refreshes, so that a slow one cannot overwrite a newer one

async function ask(method, path, body) {
  // A relative URL would inherit any credentials in the page's own, which fetch rejects.
  const r = await fetch(new URL(path, location.origin + location.pathname), { method, body: JSON.stringify(body) })
  if (r.ok) return r.status === 204 ? null : r.json()
  const { error } = await r.json().catch(() => ({ error: `HTTP ${r.status}` }))
  throw new Error(r.status === 404 ? "No such job. Its retention may have passed." : error)
}

// visible escapes the characters that would hide or reorder a name.
const visible = name => name.replace(/[\p{Cc}\p{Zl}\p{Zp}\p{Bidi_Control}]/gu,
  c => "\\u" + c.charCodeAt(0).toString(16).padStart(4, "0"))

const element = (tag, properties) => Object.assign(document.createElement(tag), properties)
const pre = text => element("pre", { textContent: text })
const label = name => element("span", { textContent: visible(name) })

// cell takes a string, a number, an array of buttons, or an element whose text may wrap.
function cell(content) {
  const td = element("td", { className: typeof content === "number" ? "n" : content instanceof Element ? "wrap" : "" })
  td.append(...[content].flat())
  return td
}

// fill replaces only the cells that changed, which preserves focus, selection and scrolling.
function fill(id, rows, none) {
  const body = $(id)
  if (!rows.length && none) rows = [[none]]
  while (body.rows.length > rows.length) body.deleteRow(-1)
  rows.forEach((cells, i) => {
    const tr = body.rows[i] || body.insertRow()
    if (tr.cells.length !== cells.length) return tr.replaceChildren(...cells.map(cell))
    cells.map(cell).forEach((td, k) => td.isEqualNode(tr.cells[k]) || tr.cells[k].replaceWith(td))
  })
}

function report(id, text, failed) {
  Object.assign($(id), { textContent: text, className: failed ? "bad" : "" })
}

// act runs a user's action and shows the message that it returns, or its error.
async function act(action) {
  try { report("notice", await action() || "") } catch (e) { report("notice", e.message, true) }
  await show()
}

// button keeps its target in an attribute, so that fill can tell buttons of different jobs apart.
function button(name, target, action) {
  const b = element("button", { textContent: name, value: target })
  b.onclick = async () => {
    b.disabled = true
    await act(() => action(target))
    b.disabled = false
  }
  return b
}

function jobButtons(j) {
  const change = (method, path) => async id => {
    await ask(method, `${path}?id=${id}`)
    if ($("detail").rows.length && $("detail").dataset.id === id) await lookUp(id)
  }
  const buttons = [], failed = j.state === "failed"
  if (failed) buttons.push(button("Retry", j.url_id, change("POST", "job/retry")))
  if (CANCELABLE.includes(j.state)) buttons.push(button(failed ? "Delete" : "Cancel", j.url_id, change("DELETE", "job")))
  return buttons
}

// exact decodes the stored bytes. Parsing them as JSON would round large numbers.
function exact(base64) {
  try {
    return new TextDecoder("utf-8", { fatal: true }).decode(Uint8Array.from(atob(base64), c => c.charCodeAt(0)))
  } catch {
    return "base64: " + base64
  }
}

async function lookUp(id) {
  fill("detail", [])
  const j = await ask("GET", "job?id=" + id)
  $("detail").dataset.id = j.url_id
  fill("detail", [
    ["id", label(j.id)], ["queue", label(j.queue)], ["state", j.state], ["runs", `${j.runs || 0} of ${j.tries}`],
    ["priority", String(j.priority || 0)], ["due", j.due ? new Date(j.due).toLocaleString() : ""],
    ["timeout", j.timeout_ms ? j.timeout_ms / 1000 + " s" : "none"], ["worker", label(j.worker || "")],
    ["payload", pre(exact(j.payload_base64))], ["output", pre(j.output || "")],
    ["", [...jobButtons(j), button("Close", "", () => fill("detail", []))]],
  ])
  $("detail").scrollIntoView({ block: "nearest" })
}

function showStats(s) {
  const now = Date.now()
  const rate = (q, total) => {
    const old = before?.queues.get(q.url_name)
    return old ? Math.max(0, Math.round((q[total] - old[total]) * 1000 / Math.max(1, now - before.at))) : 0
  }
  fill("queues", s.queues.map(q => [
    label(q.name), q.paused ? "paused" : "active", q.waiting, q.delayed, q.running, q.failed, rate(q, "submitted"), rate(q, "done"),
    q.oldest ? Math.max(0, Math.round((now - Date.parse(q.oldest)) / 1000)) + " s" : "",
    [button(q.paused ? "Resume" : "Pause", q.url_name, name => ask("POST", `queue/${q.paused ? "resume" : "pause"}?queue=${name}`))],
  ]), "no jobs")
  fill("workers", s.workers.map(w => [
    label(w.name), w.role, label(w.role === "worker" ? w.info : ""), w.addr, new Date(w.since).toLocaleString(),
  ]), "none")
  const offered = new Set([...$("filter-queue").options].map(o => o.value))
  for (const q of s.queues) if (!offered.has(q.url_name)) $("filter-queue").add(new Option(visible(q.name), q.url_name))
  $("keep-done").defaultValue = s.retention.done_ms / HOUR // leaves an edited field alone
  $("keep-failed").defaultValue = s.retention.failed_ms / HOUR
  report("state", `the leader is ${s.primary}, of ${s.nodes.length} node${s.nodes.length > 1 ? "s" : ""}`)
  before = { queues: new Map(s.queues.map(q => [q.url_name, q])), at: now }
}

function showJobs({ jobs, next }, state) {
  fill("jobs", jobs.map(j => [
    label(j.id), label(j.queue), j.state, j.runs || 0, pre(j.output || ""), [button("Details", j.url_id, lookUp), ...jobButtons(j)],
  ]), "none")
  $("page").textContent = "page " + cursors.length
  $("previous").disabled = cursors.length === 1
  $("next").disabled = !next
  $("next").onclick = () => turn([...cursors, next])
  $("retry-all").disabled = !jobs.length || state !== "failed"
  $("cancel-all").disabled = !jobs.length || !CANCELABLE.includes(state)
}

async function show() {
  const mine = ++latest, state = $("filter-state").value, queue = $("filter-queue").value
  try {
    const s = await ask("GET", "stats")
    if (mine !== latest) return
    showStats(s)
    // The default view must not scan a large backlog for failed jobs when there are none.
    const page = state === "failed" && !s.queues.some(q => q.failed) ? { jobs: [], next: 0 }
      : await ask("GET", `jobs?state=${state}&queue=${queue}&after=${cursors.at(-1)}&count=100`)
    if (mine === latest) showJobs(page, state)
  } catch (e) {
    if (mine === latest) report("state", e.message, true)
  }
}

function turn(to) {
  cursors = to
  for (const id of ["previous", "next", "retry-all", "cancel-all"]) $(id).disabled = true
  show()
}

async function bulk(verb, past) {
  const state = $("filter-state").value, queue = $("filter-queue").selectedOptions[0]
  if (!confirm(`${verb} every ${state} job in ${queue.value && "queue "}${queue.text}, on all pages?`)) return
  const { count } = await ask("POST", `jobs/${verb.toLowerCase()}?state=${state}&${queue.value ? "queue=" + queue.value : "all=true"}`)
  cursors = [0]
  return `${past} ${count} job${count === 1 ? "" : "s"}.`
}

async function saveRetention() {
  const fields = [$("keep-done"), $("keep-failed")]
  if (fields.some(f => +f.value < +f.defaultValue) && !confirm("A shorter retention deletes older jobs. Continue?")) return
  const [done_ms, failed_ms] = fields.map(f => Math.round(f.value * HOUR))
  await ask("PUT", "retention", { done_ms, failed_ms })
  $("retention").reset()
  return "Retention saved."
}

// submitJob keeps the generated id until the form is edited, so a retry or a double click makes one job.
async function submitJob() {
  generatedID ||= Array.from(crypto.getRandomValues(new Uint8Array(16)), b => b.toString(16).padStart(2, "0")).join("")
  const payload = new TextEncoder().encode($("new-payload").value)
  const { id } = await ask("POST", "jobs", {
    id: $("new-id").value || generatedID, queue: $("new-queue").value,
    tries: +$("new-tries").value, timeout_ms: Math.round($("new-timeout").value * 1000),
    payload_base64: btoa(Array.from(payload, b => String.fromCharCode(b)).join("")),
  })
  await lookUp(encodeURIComponent(id))
  return `Job ${visible(id)} is submitted. Edit the form to submit another.`
}

const submitted = action => event => {
  event.preventDefault()
  act(action)
}
$("lookup").onsubmit = submitted(() => lookUp(encodeURIComponent($("id").value)))
$("new").onsubmit = submitted(submitJob)
$("new").oninput = () => { generatedID = "" }
$("retention").onsubmit = submitted(saveRetention)
$("filter-state").onchange = $("filter-queue").onchange = () => turn([0])
$("previous").onclick = () => turn(cursors.slice(0, -1))
$("retry-all").onclick = () => act(() => bulk("Retry", "Retried"))
$("cancel-all").onclick = () => act(() => bulk("Cancel", "Canceled"))

async function watch() {
  const began = performance.now()
  await show()
  setTimeout(watch, Math.min(15000, Math.max(2000, 10 * (performance.now() - began)))) // back off after a long scan
}
watch()
