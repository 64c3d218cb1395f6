// Package certs loads TLS certificates, keys and CAs from PEM files, and reloads them when they are
// renewed. The files are read again for each handshake, which costs far less than the handshake and
// needs no goroutine.
package certs

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"log/slog"
	"os"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/fdengine/fullduplex/internal/tlscert"
	"github.com/fdengine/fullduplex/jobs/internal/textfile"
)

// Log receives a message when files were reloaded, or were changed and cannot be used.
type Log func(level slog.Level, msg string, args ...any)

// Files holds the latest usable value parsed from a set of PEM files. It is safe for concurrent
// use.
type Files[T any] struct {
	names []string
	parse func(contents [][]byte, previous *T) (*T, error)
	value atomic.Pointer[T]

	unfinished []string // the files that had an unfinished block when they were opened
	warn       sync.Once

	mu struct {
		sync.Mutex          // held while the files are read; Current never waits for it
		contents   [][]byte // the file contents from which value was parsed
		failure    string   // the error last logged
	}
}

// OpenPair loads a certificate chain and its private key.
func OpenPair(certFile, keyFile string) (*Files[tls.Certificate], error) {
	return open(parsePair, certFile, keyFile)
}

// OpenCA loads CA certificates.
func OpenCA(file string) (*Files[x509.CertPool], error) {
	return open(func(contents [][]byte, previous *x509.CertPool) (*x509.CertPool, error) {
		return tlscert.ParseCA(file, contents[0], previous)
	}, file)
}

func parsePair(contents [][]byte, previous *tls.Certificate) (*tls.Certificate, error) {
	return tlscert.ParsePair(contents[0], contents[1], previous)
}

func open[T any](parse func([][]byte, *T) (*T, error), names ...string) (*Files[T], error) {
	contents, err := readAll(names)
	if err != nil {
		return nil, err
	}
	value, err := parse(contents, nil)
	if err != nil {
		return nil, err
	}
	f := &Files[T]{parse: parse, unfinished: tlscert.Unfinished(names, contents)}
	if !slices.ContainsFunc(names, isStream) {
		f.names, f.mu.contents = names, contents
	}
	f.value.Store(value)
	return f, nil
}

// isStream reports whether name is not a regular file, such as a pipe or device, which can be read
// only once.
func isStream(name string) bool {
	info, err := os.Stat(name)
	return err == nil && !info.Mode().IsRegular()
}

func readAll(names []string) (contents [][]byte, err error) {
	for _, name := range names {
		b, err := textfile.Read(name)
		if err != nil {
			return nil, err
		}
		contents = append(contents, b)
	}
	return contents, nil
}

// Loaded returns the value that was last parsed, without checking the files for changes.
func (f *Files[T]) Loaded() *T { return f.value.Load() }

// Current reloads the files if they have changed. It returns the previous value while they are
// missing, incomplete or inconsistent, and logs each such cause once. A stalled file system delays
// only one caller.
func (f *Files[T]) Current(log Log) *T {
	if !f.mu.TryLock() {
		return f.Loaded()
	}
	defer f.mu.Unlock()
	switch changed, err := f.reloadLocked(); {
	case err == nil:
		f.mu.failure = ""
		if changed {
			log(slog.LevelInfo, "reloaded TLS files", "files", f.names)
		}
	case err.Error() != f.mu.failure:
		f.mu.failure = err.Error()
		log(slog.LevelError, "cannot reload TLS files; keeping the previous ones", "files", f.names, "err", err)
	}
	return f.Loaded()
}

func (f *Files[T]) reloadLocked() (changed bool, err error) {
	contents, err := readAll(f.names)
	if err != nil || slices.EqualFunc(contents, f.mu.contents, bytes.Equal) {
		return false, err
	}
	value, err := f.parse(contents, f.Loaded())
	if err != nil {
		return false, err
	}
	f.mu.contents = contents
	f.value.Store(value)
	return true, nil
}
