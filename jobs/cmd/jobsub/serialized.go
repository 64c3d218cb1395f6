package main

import (
	"io"
	"os"
	"sync"
)

// serialized makes w safe for concurrent writes by the progress display and the warnings. An
// *os.File is already safe, and is returned unwrapped so that terminal detection still works.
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
