// Package goroutine identifies the calling goroutine, so that a callback which would wait for itself
// can get an error instead.
package goroutine

import (
	"bytes"
	"reflect"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
)

// StackPrints counts the calls of [ID], for tests.
var StackPrints atomic.Uint64

// ID returns the id of the calling goroutine, parsed from the header of its stack trace,
// "goroutine 7 [running]:". It returns 0 if parsing fails.
//
// The runtime formats every frame, under a lock that the whole process shares. So use [OwnID] on
// any path that a user's goroutine can take.
func ID() uint64 {
	StackPrints.Add(1)

	var buf [40]byte
	header := bytes.TrimPrefix(buf[:runtime.Stack(buf[:], false)], []byte("goroutine "))
	number, _, _ := bytes.Cut(header, []byte(" "))
	id, _ := strconv.ParseUint(string(number), 10, 64)
	return id
}

// module is how the names of this module's functions begin. It comes from the running program,
// because a fork or a copy has another import path.
var module = strings.TrimSuffix(runtime.FuncForPC(reflect.ValueOf(ID).Pointer()).Name(), "internal/goroutine.ID")

// Within reports whether the calling goroutine is inside a function of this module whose name begins
// with one of the prefixes. A prefix starts with the package's directory in the module, as in
// "redis/internal/batcher.(*Queue).". Within takes microseconds, but unlike a comparison of ids it
// costs the function nothing.
func Within(prefixes ...string) bool {
	callers := make([]uintptr, 64)
	n := runtime.Callers(2, callers)
	for ; n == len(callers); n = runtime.Callers(2, callers) {
		callers = make([]uintptr, 2*n)
	}
	for frames := runtime.CallersFrames(callers[:n]); ; {
		frame, more := frames.Next()
		name, ours := strings.CutPrefix(frame.Function, module)
		found := ours && slices.ContainsFunc(prefixes, func(p string) bool { return strings.HasPrefix(name, p) })
		if found || !more {
			return found
		}
	}
}
