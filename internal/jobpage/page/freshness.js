
// The warning that the page's data is stale: a refresh has failed, or is overdue.
const OVERDUE = 4000
let refreshedAt, refreshError = ""
let refreshDue = Infinity // when the first refresh without an answer began

function showFreshness() {
  const problem = refreshError || (Date.now() > refreshDue + OVERDUE ? "The API server has not answered" : "")
  const age = refreshedAt ? `The data is stale: it is from ${clock(refreshedAt)}, ${duration(Date.now() - refreshedAt)} ago.` : "There is no data yet."
  keepPlace(() => {
    $("stale").textContent = problem && `${age} ${problem}.`
    document.documentElement.style.setProperty("--banner", $("stale").offsetHeight + "px")
    document.body.classList.toggle("stale", Boolean(problem))
    if (problem) report("state", `the ${backend.server}'s state is unknown`, true)
  })
}

// noteRefresh takes the error of a refresh that has ended, if it had one.
function noteRefresh(error) {
  if (!error) refreshedAt = Date.now()
  if (!error) noteRecovery(refreshError ? Infinity : refreshedAt - MAX_PAUSE)
  refreshError = error ? "The last refresh failed: " + error.message.replace(/\.$/, "") : ""
  refreshDue = Infinity
  showFreshness()
}

setInterval(showFreshness, 1000)
addEventListener("resize", showFreshness)
