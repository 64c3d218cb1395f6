// Package goroutine identifies the calling goroutine, so that a callback which would wait for itself
// can get an error instead.
package goroutine

import (
	"bytes"
	"runtime"
	"strconv"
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
