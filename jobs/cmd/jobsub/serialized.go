package main

import (
	"io"
	"os"
	"sync"
)

// serialized returns w in a form that the progress display and the warnings can write to concurrently.
// A file already allows that, and must stay one so that a terminal is recognized.
func serialized(w io.Writer) io.Writer {
	if _, isFile := w.(*os.File); isFile {
		return w
	}
	return &serialWriter{w: w}
}

type serialWriter struct {
	mu sync.Mutex
	w  io.Writer
}

func (s *serialWriter) Write(b []byte) (int, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.w.Write(b)
}
