// Package goroutine identifies the calling goroutine, so that a callback which would wait for itself
// can get an error instead.
package goroutine

import (
	"bytes"
	"path"
	"runtime"
	"slices"
	"strconv"
	"strings"
)

// ID returns the id of the calling goroutine, parsed from the header of its stack trace,
// "goroutine 7 [running]:". It returns 0 if parsing fails. It takes microseconds.
func ID() uint64 {
	var buf [40]byte
	header := bytes.TrimPrefix(buf[:runtime.Stack(buf[:], false)], []byte("goroutine "))
	number, _, _ := bytes.Cut(header, []byte(" "))
	id, _ := strconv.ParseUint(string(number), 10, 64)
	return id
}

// Within reports whether the calling goroutine is inside a function whose name, without the
// directory of its package, begins with one of the prefixes. It takes microseconds, but unlike a
// comparison of ids it costs the function nothing.
func Within(prefixes ...string) bool {
	callers := make([]uintptr, 64)
	n := runtime.Callers(2, callers)
	for ; n == len(callers); n = runtime.Callers(2, callers) {
		callers = make([]uintptr, 2*n)
	}
	for frames := runtime.CallersFrames(callers[:n]); ; {
		frame, more := frames.Next()
		name := path.Base(frame.Function)
		if found := slices.ContainsFunc(prefixes, func(p string) bool { return strings.HasPrefix(name, p) }); found || !more {
			return found
		}
	}
}
