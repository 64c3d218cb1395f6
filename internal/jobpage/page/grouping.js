
// Groups errors by their cause. An error is split into words and values, such as numbers, addresses and paths.

// Ids, times and durations never tell errors apart. Other values may: a status code does, a row number does not.
const INCIDENTAL = /\b[\da-f]{8}(-?[\da-f]{4})*\b|\b0x[\da-f]+|\d+:\d\d:\d\d([.,]\d+)?|\b[\d.]+ ?[nµm]?s\b/gi
const TOKEN = /\w+:\/\/[^\s"'<>]+|\[[\da-f:#]+\]|[^\s=,;:()[\]{}<>"'`]+/gi
const isValue = token => /[\d#@/\\]|\w\.\w/.test(token) && !/(Error|Exception)$/.test(token)
const COMMON_SHARE = 1 / 4 // of otherwise equal errors must have a value, for it to set them apart
const MIN_VARIANTS = 5 // errors that differ in a word, for that word to count as a value
const WORDS_OF_CUT_LINE = 12 // its end moves with the length of its values

const largestFirst = groups => [...groups.values()].sort((a, b) => b.length - a.length)

// frequencies counts the errors that have each token.
function frequencies(errors) {
  const counts = new Map()
  for (const e of errors) for (const token of new Set(e.tokens)) counts.set(token, (counts.get(token) ?? 0) + 1)
  return counts
}

// shapeOf returns the tokens of an error, with one * for each run of those that vary.
function shapeOf({ line, tokens }, varies) {
  const shape = tokens.map(token => varies(token) ? "*" : token).filter((token, i, all) => token !== "*" || all[i - 1] !== "*")
  return (line.includes("…") ? shape.slice(0, WORDS_OF_CUT_LINE) : shape).join(" ")
}

// splitByShape ignores values. It also ignores the words that only one error has, such as names, if that joins many errors.
function splitByShape(errors) {
  const counts = frequencies(errors)
  return [...Map.groupBy(errors, e => shapeOf(e, token => isValue(token) || counts.get(token) === 1))].flatMap(([shape, group]) =>
    group.length >= MIN_VARIANTS && shape !== "*" ? [group] : [...Map.groupBy(group, e => shapeOf(e, isValue)).values()])
}

// splitByValues divides errors of one shape by the values that many of them share.
function splitByValues(errors) {
  const counts = frequencies(errors), isCommon = token => isValue(token) && counts.get(token) >= Math.max(2, COMMON_SHARE * errors.length)
  return [...Map.groupBy(errors, e => [...new Set(e.tokens.filter(isCommon))].sort().join(" ")).values()]
}

// groupCauses groups jobs by the line that names their last error. A group is shown by its commonest line.
function groupCauses(jobs) {
  const errors = jobs.map(j => {
    const line = backend.errorOf(j), text = line.replace(INCIDENTAL, "#")
    return { key: backend.keyOf(j), line, withoutNumbers: text.replace(/\d+/g, "#"), tokens: text.match(TOKEN) ?? [] }
  })
  return largestFirst(splitByShape(errors).flatMap(splitByValues)).map(group => {
    const [[{ key, line, withoutNumbers }], ...others] = largestFirst(Map.groupBy(group, e => e.line))
    const variety = group.every(e => e.withoutNumbers === withoutNumbers) ? " or with other numbers" : " or similar"
    return { key, line, size: group.length, variety: others.length ? variety : "" }
  })
}
