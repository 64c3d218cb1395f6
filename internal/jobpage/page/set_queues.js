
// The queues of a set. There may be thousands, so the server searches, sorts and pages them.
let queuesPage = 0

// loadSet returns one page of queues, the worst failing ones, the chosen one, and the total of all.
// With exact, the server counts the chosen queue, or all queues, again.
function loadSet({ exact = false } = {}) {
  const search = encode(trim($("search").value))
  return ask("GET", `stats?search=${search}&sort=${$("sort").value}&page=${queuesPage}&queue=${$("filter-queue").value}&exact=${exact}`)
}

const queuesAtHand = () => [...stats.queues, ...stats.failing, ...stats.chosen ? [stats.chosen] : []]
const findQueue = urlName => queuesAtHand().find(q => q.url_name === urlName)

function showSet() {
  document.title = $("name").textContent = visible(stats.set)
  document.body.classList.toggle("read-only", !stats.may_act)
  if (!$("sets").hasChildNodes()) {
    $("sets").append(...stats.other_sets.flatMap(name => [element("a", { href: "?set=" + encode(name) }, visible(name)), " "]))
  }
  offerQueues(stats.failing.map(q => q.url_name))

  queuesPage = stats.page
  $("queues-page").textContent = `page ${figure(stats.page + 1)} of ${figure(stats.pages)}`
  $("queues-previous").disabled = stats.page === 0
  $("queues-next").disabled = stats.page + 1 >= stats.pages
  const more = stats.failing_count - stats.failing.length
  $("failing-more").textContent = more > 0 ? `And ${plural(more, "more queue")}. To see them, sort the queues by failures.` : ""

  const age = stats.queue_count > stats.queues.length ? `; those not shown were counted ${relative(stats.counted)}` : ""
  const uncounted = stats.uncounted ? `; ${figure(stats.uncounted)} cannot be counted` : ""
  const summary = stats.queue_count ? plural(stats.queue_count, "queue") + age + uncounted : "no queues: the set is new, or its name is mistyped"
  report("state", summary + (stats.may_act ? "" : "; you may only read"), stats.uncounted > 0)
}

function turnQueues(page) {
  queuesPage = Math.max(0, page)
  show()
}

function startSet() {
  let typing
  $("search").oninput = () => {
    clearTimeout(typing)
    typing = setTimeout(turnQueues, 200, 0)
  }
  $("sort").onchange = () => turnQueues(0)
  $("queues-previous").onclick = () => turnQueues(queuesPage - 1)
  $("queues-next").onclick = () => turnQueues(queuesPage + 1)
}
