package main

import (
	"io"
	"os"
)

// sink is a writer that records its first error, so that callers need not check each write.
type sink struct {
	w   io.Writer
	err error
}

// Write implements io.Writer.
func (s *sink) Write(p []byte) (int, error) {
	n, err := s.w.Write(p)
	if s.err == nil {
		s.err = err
	}
	return n, err
}

// sameOutput reports whether out and errs write to the same terminal, pipe or file.
func sameOutput(out, errs io.Writer) bool {
	s, ok := out.(*sink)
	if ok {
		out = s.w
	}
	return out == errs || os.SameFile(statOf(out), statOf(errs))
}

// statOf returns nil unless w is an open file.
func statOf(w io.Writer) os.FileInfo {
	f, ok := w.(*os.File)
	if !ok {
		return nil
	}
	info, _ := f.Stat()
	return info
}
