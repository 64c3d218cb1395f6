"use strict"
// Requests, formatting and table cells. The server joins the scripts of this directory into one.
const $ = id => document.getElementById(id)
const HOUR = 3600e3
const MIN_PAUSE = 2000, MAX_PAUSE = 10000 // between refreshes
const READ_TIMEOUT = 30000 // so that a dead connection does not stop the refreshes for good
let serverLead = 0 // how far the server's clock is ahead of ours, if that is noticeable
let stats // the latest result of backend.loadStats

const now = () => Date.now() + serverLead

const STATUS = Symbol() // the key of the HTTP status in a result of ask

async function ask(method, path, body) {
  const signal = method === "GET" ? AbortSignal.timeout(READ_TIMEOUT) : undefined
  // A relative URL would inherit any credentials in the page's own, which fetch rejects.
  const r = await fetch(new URL(backend.url(path), location.origin + location.pathname), { method, signal, body: JSON.stringify(body) })
    .catch(e => { throw Object.assign(new Error(e.message), { outage: true, method }) })
  const lead = Date.parse(r.headers.get("Date")) + 500 - Date.now() // the header has whole seconds
  if (path.startsWith("stats")) serverLead = Math.abs(lead) > 2000 ? lead : 0
  if (r.ok) return r.status === 204 ? null : { ...await r.json(), [STATUS]: r.status }
  const { error } = await r.json().catch(() => ({ error: `HTTP ${r.status}` }))
  throw Object.assign(new Error(r.status === 404 && backend.notFound || error),
    { status: r.status, outage: r.status > 501, method })
}

const plural = (n, noun) => `${figure(n)} ${noun}${n === 1 ? "" : "s"}`
const figure = n => n.toLocaleString(undefined, { maximumFractionDigits: n < 10 ? 1 : 0 })

function duration(ms) {
  const s = Math.max(0, Math.round(ms / 1000))
  return s < 120 ? `${s} s` : s < 7200 ? `${Math.round(s / 60)} min` : s < 172800 ? `${Math.round(s / 3600)} h` : `${Math.round(s / 86400)} days`
}

function relative(time) {
  const ms = Date.parse(time) - now()
  return ms > 1000 ? "in " + duration(ms) : duration(-ms) + " ago"
}

function clock(time) {
  const date = new Date(time), year = date.getFullYear() === new Date().getFullYear() ? undefined : "numeric"
  return date.toLocaleString(undefined, { year, month: "short", day: "numeric", hour: "2-digit", minute: "2-digit", second: "2-digit", hourCycle: "h23" })
}

const moment = time => time ? `${clock(time)} (${relative(time)})` : ""

const shorten = line => visible(line.trim().replace(/^(.{160}).+/su, "$1…"))

function element(tag, properties, ...children) {
  const e = Object.assign(document.createElement(tag), properties)
  e.append(...children)
  return e
}

const pre = text => element("pre", {}, text)
const label = name => element("span", {}, visible(name))
const nameLabel = encoded => element("span", {}, shown(encoded))
const styled = (className, text) => element("span", { className }, text)
const td = (className, ...content) => element("td", { className }, ...content)

// cell takes a cell, a string, a number, an array of buttons, or an element whose text may wrap.
function cell(content) {
  if (content instanceof HTMLTableCellElement) return content
  if (typeof content === "number") return td(content ? "n" : "n dim", figure(content))
  if (Array.isArray(content)) return td("controls", ...content)
  return td(content instanceof Element ? "wrap" : "", content)
}

// fill replaces only the cells that changed, which preserves focus, selection and scrolling. The focus
// follows a control that moves to another row.
function fill(id, rows, none) {
  const body = $(id), focused = body.contains(document.activeElement) && document.activeElement
  rows = keepOrder(body, rows.map(cells => cells.map(cell)))
  if (!rows.length && none) rows = [[element("td", { className: "dim", colSpan: 99 }, none)]]
  while (body.rows.length > rows.length) body.deleteRow(-1)
  rows.forEach((cells, i) => {
    const tr = body.rows[i] || body.insertRow()
    if (tr.cells.length !== cells.length) return tr.replaceChildren(...cells)
    cells.forEach((td, k) => td.isEqualNode(tr.cells[k]) || tr.cells[k].replaceWith(td))
  })
  if (focused && !focused.isConnected) successor(focused, body)?.focus({ preventScroll: true })
}

// successor returns the control within parent that has replaced an old one: its equal, the link with the
// same address, or a button with the same target.
function successor(old, parent) {
  const controls = [...parent.querySelectorAll("button:enabled, a")]
  return controls.find(e => e.isEqualNode(old)) ?? controls.find(e => (e.href ?? e.value) === (old.href ?? old.value))
}

function report(id, text, failed) {
  Object.assign($(id), { textContent: text, className: failed ? "bad" : "" })
}

// The notice has a line for each action that has ended since the latest began, so that a late answer erases no other.
const notices = new Set() // { text, error, at }
let progress = "" // of the bulk action that is running

function showNotice() {
  const lines = new Set([progress, ...[...notices].map(notice => notice.text)].filter(Boolean))
  report("notice", [...lines].join("\n"), [...notices].some(notice => notice.error))
}

function showProgress(text) {
  progress = text
  showNotice()
}

// notify shows a message for a while, or an error until the next action.
function notify(text, error) {
  const notice = { text, error, at: Date.now() }
  notices.add(notice)
  showNotice()
  if (!error) setTimeout(() => notices.delete(notice) && showNotice(), 10000)
}

// noteRecovery takes back the errors of an outage that were shown before a time.
function noteRecovery(before) {
  for (const notice of [...notices].filter(({ error, at }) => error?.outage && at < before)) {
    notices.delete(notice)
    if (notice.error.method === "GET") showNotice()
    else notify(`The ${backend.server} answers again. Check whether your last change has taken effect.`)
  }
}

// act runs a user's action and shows the message that it returns, or its error.
async function act(action) {
  notices.clear()
  showNotice()
  try {
    const message = await action()
    if (message) notify(message)
  } catch (e) {
    notify(e.message, e)
  }
  await show()
}

// button keeps its target in an attribute, so that fill can tell buttons of different jobs apart.
// A button that does not apply is disabled, so that the others keep their places.
function button(name, target, action, applies = true) {
  const b = element("button", { value: target, disabled: !applies }, name)
  b.onclick = async () => {
    if (b.busy) return // disabling it would drop the focus
    b.busy = true
    await act(() => action(target))
    b.busy = false
  }
  return b
}

// actionButton is a button that changes something, and is hidden from those who may only read.
const actionButton = (...args) => Object.assign(button(...args), { className: "acts" })

function onSubmit(id, action) {
  $(id).onsubmit = event => {
    event.preventDefault()
    act(action)
  }
}
