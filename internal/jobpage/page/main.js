

// The refresh loop.
let latest = 0 // numbers the refreshes, so that a slow one cannot overwrite a newer one

// show refreshes the page, and returns how long the server took.
async function show() {
  const mine = ++latest, began = performance.now()
  try {
    const current = await backend.loadStats()
    if (mine !== latest) return 0
    stats = current
    sample()
    const parts = await Promise.allSettled([loadFailing(), backend.loadJobs(), loadDetail()]), took = performance.now() - began
    if (mine !== latest) return took
    keepPlace(() => {
      showStats()
      showCharts()
      ;[showFailing, showJobs, showDetail].forEach((draw, i) => parts[i].value && draw(parts[i].value))
    })
    if (jobsWanted) revealJobs()
    jobsWanted = false
    const failure = parts.find(part => part.reason)
    noteRefresh(failure?.reason)
    return took
  } catch (e) {
    if (mine === latest) noteRefresh(e)
    return performance.now() - began
  }
}

async function watch() {
  refreshDue = Math.min(refreshDue, Date.now())
  const pause = Math.min(MAX_PAUSE, Math.max(MIN_PAUSE, 3 * await show())) // back off from a busy server
  setTimeout(watch, pause)
}

// The words of the backend.
$("filter-state").append(new Option(`${backend.givenUp} or retrying`, "failing"), ...backend.states.map(state => new Option(state)), new Option("all states", ""))
$("queues-state").after(...[...backend.counted, ...backend.rates.map(name => name + "/s")].map(name => element("th", { className: "n" }, name)))
$("failing-given-up").textContent = backend.givenUp
$("retry-all").textContent = "Retry all " + backend.givenUp
backend.start()

readAddress()
watch()
