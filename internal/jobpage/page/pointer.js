
// What is under the pointer stays there, so that a click cannot land on a control that has just arrived.
let pointed // the row whose buttons the pointer is on, or between

for (const type of ["pointerover", "pointermove", "pointerdown"]) {
  addEventListener(type, event => { pointed = event.target.closest?.(".scroll td.controls")?.parentNode }, true)
}
addEventListener("pointerout", event => { if (!event.relatedTarget) pointed = undefined }, true)

// The second click of a double click may meet another control than the first.
addEventListener("click", event => {
  if (event.detail < 2 || !event.target.closest?.("button, a") || event.target.closest(".paging")) return
  event.preventDefault()
  event.stopPropagation()
}, true)

const outcomes = new Map() // what the user has done to the target of a row that may have left its table

// keepOrder rearranges rows of cells, so that those of body keep their places down to the pointed one. The
// target of a row's buttons identifies it. A row that has left the table remains as a copy, without actions.
function keepOrder(body, rows) {
  if (!pointed) outcomes.clear()
  if (pointed?.parentNode !== body) return rows
  const key = cells => cells.at(-1).querySelector("button")?.value
  const rest = new Map(rows.map(cells => [key(cells), cells]))
  const kept = [...body.rows].slice(0, pointed.sectionRowIndex + 1).map(tr => {
    const old = [...tr.cells], current = rest.get(key(old))
    rest.delete(key(old))
    if (current) outcomes.delete(key(old))
    return current ?? old.map(cell => departed(cell, outcomes.get(key(old))))
  })
  return [...kept, ...rest.values()]
}

function departed(cell, outcome = "no longer listed") {
  const copy = cell.cloneNode(true)
  copy.classList.add("departed")
  if (copy.classList.contains("state")) copy.replaceChildren(styled("dim", outcome))
  for (const b of copy.querySelectorAll("button")) b.disabled = true
  return copy
}

// keepPlace runs draw, and undoes any movement of the pointed row. It scrolls, and adds room to the page
// where that is not enough. The room is removed once the pointer has left.
function keepPlace(draw) {
  const place = () => pointed?.isConnected ? pointed.querySelector("button")?.getBoundingClientRect() : undefined
  const page = document.documentElement.style, body = document.body.style, before = place()
  draw()
  if (!before || !place()) {
    page.minHeight = body.paddingTop = ""
    return
  }

  pointed.closest(".scroll").scrollLeft += place().left - before.left
  const drop = () => place().top - before.top
  if (Math.abs(drop()) < 1) return
  page.minHeight = scrollY + drop() + innerHeight + "px"
  scrollBy(0, drop())
  if (drop() < 0) body.paddingTop = (parseFloat(body.paddingTop) || 0) - drop() + "px"
}
