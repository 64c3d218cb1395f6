
// The address, which follows the filters and the open job: #state=STATE&queue=NAME&order=ORDER&job=ID.
// Each part is optional. The id comes last, so that it need not be encoded.
function writeAddress() {
  const state = $("filter-state").value, queue = $("filter-queue").value, order = $("filter-order").value
  const parts = [
    (state !== "failing" || queue) && "state=" + state, queue && "queue=" + queue, order !== usualOrder(state) && "order=" + order,
    opened && "job=" + opened,
  ].filter(Boolean)
  history.replaceState(null, "", document.URL.split("#")[0] + (parts.length ? "#" + parts.join("&") : ""))
}

function parseAddress(hash) {
  const [, filters, job] = hash.match(/^(.*?)(?:[#&]job=(.*))?$/s)
  const value = name => filters.match(`[#&]${name}=([^&]*)`)?.[1]
  return { state: value("state"), queue: reencode(value("queue") ?? ""), order: value("order"), job }
}

function setFilters({ state = "failing", queue, order }) {
  const choose = (id, value, otherwise) => { $(id).value = [...$(id).options].some(o => o.value === value) ? value : otherwise }
  offerQueues([queue])
  choose("filter-state", state, "failing")
  choose("filter-queue", queue)
  choose("filter-order", order, usualOrder($("filter-state").value))
  turn([0])
}

// openLinked reads the id as encoded. If there is no such job, a % may have been meant literally.
const openLinked = job => act(() => lookUp(reencode(job)).catch(e => {
  if (e.status !== 404 || opened || encode(job) === reencode(job)) throw e
  return lookUp(encode(job))
}))

function readAddress() {
  const address = parseAddress(location.hash)
  closeDetail()
  setFilters(address)
  if (address.job) openLinked(address.job)
  else if (address.state !== undefined) $("jobs-heading").scrollIntoView({ block: "nearest" })
}

// A link within the page changes only what it names.
addEventListener("click", event => {
  const hash = event.target.closest?.("a")?.hash
  if (!hash || event.ctrlKey || event.metaKey || event.shiftKey) return
  event.preventDefault()
  const address = parseAddress(hash)
  if (address.job) return act(() => lookUp(address.job))
  setFilters(address)
  $("jobs-heading").scrollIntoView({ block: "nearest" })
})
addEventListener("hashchange", readAddress)
