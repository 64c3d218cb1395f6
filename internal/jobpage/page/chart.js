
// The charts of rates and backlog. The server stores no series, so they begin when the page opens.
const CHART_SPAN = 10 * 60e3, CHARTED_QUEUES = 200
const samples = [] // { at, values }, where values has an entry per queue, and their sum under ""
let previous // { at, queues, rates } of the last sample

const backlogOf = q => Object.fromEntries(backend.backlog.map(state => [state, backend.countIn(q, state)]))

// sample records the rates since the previous call. Calls in quick succession would only add noise.
function sample() {
  const at = Date.now(), rates = new Map(), sum = {}, values = new Map([["", sum]])
  if (previous && at - previous.at < 1000) return
  for (const q of stats.queues) {
    const old = previous?.queues.get(q.url_name), v = backlogOf(q)
    for (const total of previous ? backend.rates : []) v[total] = Math.max(0, q[total] - (old?.[total] ?? 0)) * 1000 / (at - previous.at)
    for (const name in v) sum[name] = (sum[name] ?? 0) + v[name]
    rates.set(q.url_name, v)
    if (stats.queues.length <= CHARTED_QUEUES || q.url_name === $("filter-queue").value) values.set(q.url_name, v)
  }
  if (stats.total) values.set("", backlogOf(stats.total)) // stats has only some of the queues
  samples.push({ at, values })
  while (samples[0].at < at - CHART_SPAN) samples.shift()
  previous = { at, rates, queues: new Map(stats.queues.map(q => [q.url_name, q])) }
}

const rateOf = (q, total) => previous?.rates.get(q.url_name)?.[total] ?? 0

function shape(tag, attributes, text = "") {
  const e = document.createElementNS("http://www.w3.org/2000/svg", tag)
  for (const [name, value] of Object.entries(attributes)) e.setAttribute(name, value)
  e.textContent = text
  return e
}

function drawChart(id, title, series) {
  const queue = $("filter-queue").value, end = samples.at(-1).at
  const points = name => samples.map(s => [s.at, s.values.get(queue)?.[name]]).filter(([, value]) => value !== undefined)
  const peak = Math.max(1, ...series.flatMap(points).map(([, value]) => value)), step = 10 ** Math.floor(Math.log10(peak))
  const top = Math.ceil(peak / step) * step, span = Math.max(1, Math.ceil((end - samples[0].at) / 60e3)) * 60e3
  const left = 36, right = $(id).clientWidth, high = 8, low = 78
  const x = at => right - (end - at) / span * (right - left), y = value => low - value / top * (low - high)
  $(id).replaceChildren(
    ...[0, top].flatMap(value => [
      shape("line", { x1: left, x2: right, y1: y(value), y2: y(value) }),
      shape("text", { x: left - 6, y: y(value) + 4, "text-anchor": "end" }, value.toLocaleString("en", { notation: "compact" })),
    ]),
    shape("text", { x: left, y: low + 15 }, `${span / 60e3} min ago`),
    shape("text", { x: right, y: low + 15, "text-anchor": "end" }, "now"),
    ...series.map(name => {
      const line = points(name).map(([at, value]) => `${x(at)},${y(value)}`)
      return shape("polyline", { class: name, points: [...line, ...line.slice(-1)].join(" ") }) // a single sample shows as a dot
    }))
  $(id + "-legend").replaceChildren(`${title}, ${$("filter-queue").selectedOptions[0].text.slice(0, 24)}`,
    ...series.map(name => styled(name, `${name} ${figure(samples.at(-1).values.get(queue)?.[name] ?? 0)}`)))
}

function showCharts() {
  if (backend.rates.length) drawChart("rates", "Per second", backend.rates)
  drawChart("backlog", "Backlog", backend.backlog)
}
