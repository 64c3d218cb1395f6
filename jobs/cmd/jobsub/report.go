package main

import (
	"fmt"
	"os"
)

// lateFile is the file of --report. It is created only after the target has been opened, so that a
// run that fails to start keeps the previous report. If name is empty, writes are discarded.
type lateFile struct {
	name string
	f    *os.File
}

func (l *lateFile) create() (err error) {
	if l.name != "" {
		l.f, err = os.Create(l.name)
	}
	return err
}

// Write implements io.Writer.
func (l *lateFile) Write(p []byte) (int, error) {
	if l.f == nil {
		return len(p), nil
	}
	return l.f.Write(p)
}

// Close implements io.Closer.
func (l *lateFile) Close() error {
	if l.f == nil {
		return nil
	}
	return l.f.Close()
}

// checkReportPath returns an error if the report would overwrite the input or the state file. A new
// state file is detected only once it exists, so call checkReportPath again after opening it.
func (w *work) checkReportPath() error {
	for _, name := range []string{w.input, w.resume} {
		if sameFile(w.report, name) {
			return fmt.Errorf("--report is %s: it would be written over %s", w.report, name)
		}
	}
	if in, regular := w.in.(*wholeFile); regular { // a named input was checked above
		report, err := os.Stat(w.report)
		if err == nil && os.SameFile(report, statOf(in.file)) {
			return fmt.Errorf("--report is %s: it would be written over standard input", w.report)
		}
	}
	return nil
}

// sameFile reports whether a and b name the same existing file.
func sameFile(a, b string) bool {
	if a == "" || b == "" {
		return false
	}
	one, err := os.Stat(a)
	if err != nil {
		return false
	}
	other, err := os.Stat(b)
	return err == nil && os.SameFile(one, other)
}
