
// The refresh loop, and links of the forms #job=ID and #state=STATE&queue=NAME.
let latest = 0 // numbers the refreshes, so that a slow one cannot overwrite a newer one

// show refreshes the page, and returns how long the server took.
async function show() {
  const mine = ++latest, began = performance.now()
  try {
    const current = await ask("GET", "stats")
    if (mine !== latest) return 0
    stats = current
    sample()
    const parts = await Promise.allSettled([loadFailing(), loadJobs(), loadDetail()]), took = performance.now() - began
    await settled()
    if (mine !== latest) return took
    showStats()
    showCharts()
    ;[showFailing, showJobs, showDetail].forEach((draw, i) => parts[i].value && draw(parts[i].value))
    const failure = parts.find(part => part.reason)
    noteRefresh(failure?.reason)
    return took
  } catch (e) {
    if (mine === latest) noteRefresh(e)
    return performance.now() - began
  }
}

// follow keeps the values encoded, because a name need not be UTF-8.
function follow(hash) {
  const value = name => hash.match(`[#&]${name}=([\\w%.~-]*)`)?.[1]
  if (value("job")) return act(() => lookUp(value("job")))
  if (value("state") === undefined) return
  const queue = value("queue") ?? ""
  if (![...$("filter-queue").options].some(o => o.value === queue)) offerQueue(queue, new URLSearchParams("q=" + queue).get("q"))
  $("filter-state").value = value("state")
  $("filter-queue").value = queue
  chooseState()
  $("jobs-heading").scrollIntoView({ block: "nearest" })
}

addEventListener("click", event => {
  const hash = event.target.closest?.("a")?.hash
  if (!hash || event.ctrlKey || event.metaKey || event.shiftKey) return
  event.preventDefault()
  history.replaceState(null, "", hash)
  follow(hash)
})
addEventListener("hashchange", () => follow(location.hash))

async function watch() {
  const pause = Math.min(MAX_PAUSE, Math.max(MIN_PAUSE, 3 * await show())) // back off from a busy server
  refreshDue = Math.min(refreshDue, Date.now() + pause)
  setTimeout(watch, pause)
}
follow(location.hash)
watch()
