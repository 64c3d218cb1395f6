
// Checks of the ids and queue names that a user has typed.
const trim = text => text.replace(/^[\s\p{Cf}]+|[\s\p{Cf}]+$/gu, "")

// confirmedName returns the encoded name for a text. It asks if what looks like an escape may be meant literally.
function confirmedName(text) {
  const escape = text.match(ESCAPE)?.find(escape => escape !== "\\u005c")
  if (typed(text) === encode(text) || !escape) return typed(text)
  if (confirm(`In ${text}, ${escape} will be read as an escape, for a character or byte that cannot be shown. Continue?`)) return typed(text)
  throw new Error(`Nothing was submitted. To keep the backslashes, enter ${shown(encode(text))}`)
}

// confirmedQueue is confirmedName for a queue, and asks nothing about one that exists.
const confirmedQueue = async text => typed(text) !== encode(text) && (await backend.queueNames()).includes(typed(text)) ? typed(text) : confirmedName(text)

// isTypo reports whether two texts differ by at most one wrong, missing or extra letter, or by two swapped ones.
function isTypo(a, b) {
  let i = 0
  while (i < a.length && a[i] === b[i]) i++
  const sameAfter = (x, y) => a.slice(i + x) === b.slice(i + y)
  return sameAfter(1, 1) || sameAfter(1, 0) || sameAfter(0, 1) || a[i] === b[i + 1] && a[i + 1] === b[i] && sameAfter(2, 2)
}

// doubtAbout returns "" for a queue that exists, and otherwise a sentence that suggests a similar one.
async function doubtAbout(queue) {
  const names = await backend.queueNames()
  if (names.includes(queue)) return ""
  const plain = name => shown(name).replace(ESCAPE, "").toLowerCase(), wanted = plain(queue)
  const similar = names.find(name => plain(name) === wanted) ?? names.find(name => isTypo(plain(name), wanted))
  return `The queue ${shown(queue)} has no jobs, so its name may be mistyped.` + (similar ? ` Did you mean ${shown(similar)}?` : "")
}
