
// The address, which follows the filters and the open job: #state=STATE&queue=NAME&order=ORDER&job=KEY.
// Each part is optional. The key comes last, so that it need not be encoded.
// record is the method of history that stores it.
function writeAddress(record) {
  const state = $("filter-state").value, queue = $("filter-queue").value, order = $("filter-order").value
  const parts = [
    (state !== "failing" || queue) && "state=" + state, queue && "queue=" + queue, order !== usualOrder(state) && "order=" + order,
    opened && "job=" + opened,
  ].filter(Boolean)
  const url = document.URL.split("#")[0] + (parts.length ? "#" + parts.join("&") : "")
  if (url !== document.URL) history[record](null, "", url)
}

function parseAddress(hash) {
  const [, filters, job] = hash.match(/^(.*?)(?:[#&]job=(.*))?$/s)
  const value = name => filters.match(`[#&]${name}=([^&]*)`)?.[1]
  return { state: value("state"), queue: reencode(value("queue") ?? ""), order: value("order"), job }
}

// setFilters reports whether it has changed any.
function setFilters({ state = "failing", queue, order }) {
  const choose = (id, value, otherwise) => { $(id).value = [...$(id).options].some(o => o.value === value) ? value : otherwise }
  const values = () => ["state", "queue", "order"].map(name => $("filter-" + name).value).join(), before = values()
  offerQueues([queue])
  choose("filter-state", state, "failing")
  choose("filter-queue", queue)
  choose("filter-order", order, usualOrder($("filter-state").value))
  return values() !== before
}

let jobsWanted = false // the next refresh must reveal the list again, since it can move or lengthen it

// revealJobs scrolls to the list of jobs, unless that begins in the upper half of the window.
function revealJobs() {
  const { top } = $("jobs-heading").getBoundingClientRect()
  if (top < 0 || top > innerHeight / 2) $("jobs-heading").scrollIntoView()
  jobsWanted = true
}

// readAddress keeps the page of the list if only the job has changed. It reads an id as encoded. If there
// is no such job, a % may have been meant literally.
function readAddress() {
  const address = parseAddress(location.hash), { job } = address, changed = setFilters(address)
  const keys = job ? [reencode, encode].map(read => backend.keyInAddress(job, read)) : []
  owner = ++turns
  chooseJob(keys[0] ?? "")
  if (changed) turn([0])
  if (changed && address.state !== undefined) revealJobs()
  if (job) act(() => lookUpAny(keys, takeTurn()))
}

// A link within the page changes only what it names.
addEventListener("click", event => {
  const hash = event.target.closest?.("a")?.hash
  if (!hash || event.ctrlKey || event.metaKey || event.shiftKey) return
  event.preventDefault()
  const address = parseAddress(hash)
  if (address.job) return act(() => lookUp(address.job))
  setFilters(address)
  turn([0], "pushState")
  revealJobs()
  $("jobs-heading").focus({ preventScroll: true })
})
addEventListener("hashchange", readAddress)
