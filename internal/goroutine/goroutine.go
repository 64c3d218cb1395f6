// Package goroutine tells a call whether it comes from a callback, so that a callback which would wait
// for itself can get an error instead. A callback has no context that could say so, and a timeout
// cannot distinguish it from a slow caller. So the evidence is on the stack: an owner runs its
// callbacks below a marker function, whose return address [Mark] holds.
package goroutine

import (
	"bytes"
	"runtime"
	"slices"
	"strconv"
	"sync/atomic"
)

// Mark is the return address that a marker function leaves on the stack.
type Mark uintptr

// NewMark returns the Mark of marker, which must only call its argument, and must not be inlined.
func NewMark(marker func(func())) Mark {
	var returnsTo [1]uintptr
	marker(func() { runtime.Callers(2, returnsTo[:]) })
	return Mark(returnsTo[0])
}

// Within reports whether the caller runs below one of the marks. It walks the stack, but takes no
// lock, formats nothing and looks up no function, which a frame of C would lack.
func Within(marks ...Mark) bool {
	var usual [64]uintptr
	callers := usual[:]
	n := runtime.Callers(2, callers)
	for n == len(callers) {
		callers = make([]uintptr, 4*n)
		n = runtime.Callers(2, callers)
	}
	return slices.ContainsFunc(callers[:n], func(pc uintptr) bool { return slices.Contains(marks, Mark(pc)) })
}

var (
	// Own marks the goroutines that [Go] has started.
	Own = NewMark(own)
	// InCallback marks the calls of [Callback].
	InCallback = NewMark(Callback)
)

// Go runs f on a new goroutine that [OwnID] recognizes. Use it only for a few goroutines, because
// [ID] does not scale.
func Go(f func()) { go own(f) }

//go:noinline
func own(f func()) { f() }

// Callback calls f, which runs callbacks that other calls wait for.
//
//go:noinline
func Callback(f func()) { f() }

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

// OwnID returns the [ID] of the calling goroutine if [Go] has started it, and otherwise 0.
func OwnID() uint64 {
	if !Within(Own) {
		return 0
	}
	return ID()
}

// Is reports whether the calling goroutine was started by [Go] and has the given id, which may be 0.
func Is(id uint64) bool { return id != 0 && id == OwnID() }
