package main

import (
	"io"
	"sync"
)

// readBuffer is a large read buffer. These are pooled, so that an idle client holds none. With the
// incomplete request before it, a read should fit the 64 KiB that a virtual connection pools.
type readBuffer [60 << 10]byte

var readBuffers = sync.Pool{New: func() any { return new(readBuffer) }}

// pumpReader passes all data from a reader to the deliver callback. It waits for data with a small
// buffer, and borrows a large one as long as its reads fill the buffer.
func pumpReader(from io.Reader, deliver func([]byte)) {
	small := make([]byte, 4<<10)
	read := func(buf []byte) (full bool, err error) {
		n, err := from.Read(buf)
		if n > 0 {
			deliver(buf[:n])
		}
		return n == len(buf) && err == nil, err
	}
	for {
		full, err := read(small)
		for full {
			large := readBuffers.Get().(*readBuffer)
			full, err = read(large[:])
			readBuffers.Put(large)
		}
		if err != nil {
			return
		}
	}
}
