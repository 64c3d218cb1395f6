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

// mayInterleave reports whether out and errs may reach the same destination: they are the same
// terminal or file, or out is a pipe whose reader, such as tee, may copy the output to errs.
func mayInterleave(out, errs io.Writer) bool {
	if s, ok := out.(*sink); ok {
		out = s.w
	}
	info := statOf(out)
	isPipe := info != nil && info.Mode()&(os.ModeNamedPipe|os.ModeSocket) != 0
	return isPipe || out == errs || os.SameFile(info, statOf(errs))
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
