// Package certs loads TLS certificates, keys and CAs from PEM files, and reloads them when they are
// renewed. The files are read again for each handshake, which costs far less than the handshake and
// needs no goroutine.
package certs

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"time"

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
	return open(func(contents [][]byte, _ *x509.CertPool) (*x509.CertPool, error) {
		pool := x509.NewCertPool()
		if !pool.AppendCertsFromPEM(contents[0]) {
			return nil, fmt.Errorf("%s has no certificate in PEM format", file)
		}
		return pool, nil
	}, file)
}

// parsePair parses a certificate chain and its key. It refuses to replace a currently valid
// certificate with one that is expired or not yet valid.
func parsePair(contents [][]byte, previous *tls.Certificate) (*tls.Certificate, error) {
	pair, err := tls.X509KeyPair(contents[0], contents[1])
	if err != nil {
		return nil, err
	}
	if previous != nil && inDate(previous.Leaf) && !inDate(pair.Leaf) {
		return nil, fmt.Errorf("the certificate is valid only from %v to %v", pair.Leaf.NotBefore, pair.Leaf.NotAfter)
	}
	return &pair, nil
}

// inDate reports whether c is within its validity period. A nil c, which GODEBUG=x509keypairleaf=0
// causes, counts as valid.
func inDate(c *x509.Certificate) bool {
	now := time.Now()
	return c == nil || !now.Before(c.NotBefore) && !now.After(c.NotAfter)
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
	f := &Files[T]{parse: parse}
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
	if slices.ContainsFunc(contents, isTruncated) {
		return false, errors.New("a PEM block is incomplete")
	}
	value, err := f.parse(contents, f.Loaded())
	if err != nil {
		return false, err
	}
	f.mu.contents = contents
	f.value.Store(value)
	return true, nil
}

// isTruncated reports whether PEM data ends in an unfinished block. The parsers would skip that
// block, and accept an incomplete chain or bundle.
func isTruncated(rest []byte) bool {
	for {
		var block *pem.Block
		block, rest = pem.Decode(rest)
		if block == nil {
			return bytes.Contains(rest, []byte("-----BEGIN")) || bytes.HasPrefix(bytes.TrimSpace(rest), []byte("-"))
		}
	}
}
