
// Reduces an output to lines that say something. An indented object, such as JSON, becomes one line.
const MESSAGE_FIELDS = ["message", "errorMessage", "error_message", "error_description", "detail", "msg", "error", "description", "title", "reason"]
const CODE_FIELDS = ["status", "statusCode", "status_code", "code"]
const FIELD = /^\s*["']?(\w+)["']?\s*(?::|=>)\s*(?:(["'])(.+)\2|(\d+)),?$/

// describeObject returns the code and the message of an object, or else all of its text.
function describeObject(lines) {
  const fields = lines.map(line => line.match(FIELD)).filter(Boolean)
  const first = names => names.flatMap(name => fields.filter(field => field[1] === name)).map(field => field[3] ?? field[4])[0]
  const message = first(MESSAGE_FIELDS)
  return message ? [first(CODE_FIELDS), message].filter(Boolean).join(": ") : lines.map(line => line.trim()).join(" ")
}

// foldObjects replaces each indented object by its description, after the text that precedes it. The
// first line of an output may be cut, so an object can begin there without a bracket.
function foldObjects(lines) {
  const folded = []
  for (const line of lines) {
    const start = /^[}\])]+[,;'")]*$/.test(line) ? Math.max(0, folded.findLastIndex(above => /^\S/.test(above))) : folded.length
    const object = folded.slice(start), opening = object[0]?.match(/^(.*?)([{[(]+)$/)
    if (object.length < 2 || object.some(isFrame) || !opening && start > 0) folded.push(line)
    else folded.splice(start, Infinity, (opening?.[1] ?? "") + describeObject([opening?.[2] ?? object[0], ...object.slice(1), line]))
  }
  return folded
}

// linesOf omits empty lines, colors, and the margin that Python draws around an exception group.
const linesOf = (output = "") =>
  foldObjects(output.split(/[\r\n]/).map(line => line.replace(/\x1b\[[\d;]*m/g, "").replace(/^ +\| /, "").trimEnd()).filter(Boolean))

// lastLine prefers a line that is more than punctuation and tags. Of an HTML or XML document, it takes the title or message.
function lastLine(lines) {
  const isDocument = /<\/[\w:]+>$/.test(lines.at(-1) ?? "")
  const title = isDocument && lines.join(" ").match(/<(?:title|message)>([^<]+)</i)?.[1]
  const saysSomething = line => /[\p{L}\p{N}]/u.test(isDocument ? line.replace(/<[^<>]*>/g, "") : line)
  return shorten(title || (lines.findLast(saysSomething) ?? lines.at(-1) ?? ""))
}
