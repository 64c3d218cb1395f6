
// Finds the line of a failed run's output that names its error. The output may begin in mid-line.
const TRACE = {
  // Go's runtime, Java's handler for uncaught exceptions, V8, and Python's fault handler.
  fatal: /^(panic: |fatal error: |Exception in thread ".*" \S|FATAL ERROR: |Fatal Python error: )/,
  exception: /^(Uncaught |\[)?([\w$]+(\.|::))*[\w$]*(Error|Exception|Throwable)(:|$| \[)/,
  cause: /^(Caused by|\s+\[cause\]): /,
  ruby: /^\S.*:\d+:(in [`'].*?':)? .* \([A-Z][\w:]*\)$/,
  goroutine: /^goroutine \d+ .*\]:$/,
  goFatal: /(panic|fatal error): .*/, // may follow unfinished output, or an earlier panic
  pythonFrame: /^\s+File ".*", line \d+(,|$)/,
  pythonIgnored: /^Exception ignored /, // a destructor has failed, often because of the real error
  atFrame: /^\s+at \S/, // Java and Node.js
  otherFrame: /^\s+(from \S.*:\d+|\.\.\. \d+ |\S+\.(go|s):\d+)/,
  caret: /^\s*\^+$/,
  nodeEmitter: /^Emitted 'error' event /,
  nodeFooter: /^Node\.js v\d/,
}
const isFrame = line => TRACE.atFrame.test(line) || TRACE.otherFrame.test(line)

// headingAbove returns the line that begins the trace whose first frame is lines[i]. Its message may
// have several lines. The traces of causes, suppressed errors and event emitters have no heading.
function headingAbove(lines, i) {
  const above = lines.slice(lines.findLastIndex((line, k) => k < i && isFrame(line)) + 1, i)
  if (above.some(line => TRACE.nodeEmitter.test(line))) return undefined
  const known = above.findLast(line => TRACE.fatal.test(line) || TRACE.cause.test(line)) ?? above.findLast(line => TRACE.exception.test(line))
  if (known) return TRACE.cause.test(known) ? undefined : known
  const restOfFrame = i === 1 && /([)\]]|:\d+|^\d+)$/.test(lines[0])
  return !restOfFrame && /^\S/.test(above.at(-1) ?? "") ? above.at(-1) : undefined
}

// namedError returns the error of the last stack trace in lines, and its root cause if it prints one below.
function namedError(lines) {
  const isNode = lines.some(line => TRACE.nodeFooter.test(line))
  let error, cause, inPython = false, ignored = false
  const begin = line => { if (line && line !== error) [error, cause] = [line] }
  lines.forEach((line, i) => {
    const previous = lines[i - 1] ?? ""
    if (TRACE.pythonFrame.test(line)) inPython = true
    else if (TRACE.pythonIgnored.test(line)) ignored = Boolean(error)
    else if (inPython && /^[A-Za-z_]/.test(line)) {
      if (!ignored) begin(line)
      inPython = ignored = false
    } else if (TRACE.goroutine.test(line)) begin(lines.slice(0, i).findLast(above => TRACE.goFatal.test(above))?.match(TRACE.goFatal)[0])
    else if (TRACE.fatal.test(line) || isNode && TRACE.caret.test(previous)) begin(line)
    else if (TRACE.cause.test(line)) cause = line
    else if (TRACE.ruby.test(line)) {
      const short = line.replace(/^[^:]*\//, "") // a gem's directory would crowd out the message
      if (error && short !== error && (isFrame(previous) || TRACE.ruby.test(previous))) cause = short
      else begin(short)
    } else if (TRACE.atFrame.test(line) && !isFrame(previous)) begin(headingAbove(lines, i))
  })
  if (!cause) error ??= lines.findLast(line => TRACE.exception.test(line.trim()))
  return [error, cause].filter(Boolean).map(shorten).join(" · ")
}

// errorLine describes a failed run in one line.
function errorLine({ output = "", reason = "" }) {
  const lines = linesOf(output)
  reason = linesOf(reason).join(" ")
  const named = namedError(lines), exited = /^exit status \d+/.test(reason)
  if (named) return reason && !exited ? `${named} (${visible(reason)})` : named
  if (reason && !exited) return visible(reason)
  const end = lines.at(-1) ?? "", inTrace = isFrame(end) || TRACE.nodeFooter.test(end) || end === "exit status 2" && isFrame(lines.at(-2) ?? "")
  const last = inTrace ? "a stack trace whose start was cut off" : lastLine(lines)
  return last && reason ? `${last} (${visible(reason)})` : last || visible(reason)
}
