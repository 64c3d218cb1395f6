package tlscert

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"log/slog"
	"os"
	"slices"
	"sync"
	"sync/atomic"
)

// ReadFunc returns the text of a file. Each tool decides which encodings it accepts.
type ReadFunc func(name string) ([]byte, error)

// Log receives a message when files were reloaded, or were changed and cannot be used.
type Log func(level slog.Level, msg string, args ...any)

// Files holds the latest usable value parsed from a set of PEM files. It is safe for concurrent
// use. Either [Files.Current] reads the files, or the caller does and passes them to [Files.Use].
type Files[T any] struct {
	names  []string
	parse  func(texts [][]byte, previous *T) (*T, error)
	loaded atomic.Pointer[parsed[T]]
	read   ReadFunc // nil if Current must not read the files
	warn   sync.Once

	mu struct {
		sync.Mutex        // held while the files are read; Current never waits for it
		failure    string // the error last logged
	}
}

// parsed is a value with the texts that it was parsed from.
type parsed[T any] struct {
	value *T
	texts [][]byte
}

// NewPair returns the Files of a certificate chain and its private key, which are not loaded yet.
func NewPair(certFile, keyFile string) *Files[tls.Certificate] {
	parse := func(texts [][]byte, previous *tls.Certificate) (*tls.Certificate, error) {
		return ParsePair(texts[0], texts[1], previous)
	}
	return &Files[tls.Certificate]{names: []string{certFile, keyFile}, parse: parse}
}

// NewCA returns the Files of CA certificates, which are not loaded yet.
func NewCA(file string) *Files[x509.CertPool] {
	parse := func(texts [][]byte, previous *x509.CertPool) (*x509.CertPool, error) {
		return ParseCA(file, texts[0], previous)
	}
	return &Files[x509.CertPool]{names: []string{file}, parse: parse}
}

// Open loads f, which is not in use yet, and returns it. [Files.Current] then follows the files,
// unless one of them is a stream.
func (f *Files[T]) Open(read ReadFunc) (*Files[T], error) {
	if _, err := f.load(read); err != nil {
		return nil, err
	}
	if !slices.ContainsFunc(f.names, IsStream) {
		f.read = read
	}
	return f, nil
}

// IsStream reports whether name exists and is not a regular file or a link to one. A pipe or device
// can be read only once, and reading it may block.
func IsStream(name string) bool {
	info, err := os.Stat(name)
	return err == nil && !info.Mode().IsRegular()
}

// ReadAll returns the texts of the named files, in order.
func ReadAll(read ReadFunc, names []string) (texts [][]byte, err error) {
	for _, name := range names {
		text, err := read(name)
		if err != nil {
			return nil, err
		}
		texts = append(texts, text)
	}
	return texts, nil
}

func (f *Files[T]) load(read ReadFunc) (changed bool, err error) {
	texts, err := ReadAll(read, f.names)
	if err != nil {
		return false, err
	}
	return f.Use(texts)
}

// Names returns the names of the files, in the order of the texts for [Files.Use]. It is read-only.
func (f *Files[T]) Names() []string { return f.names }

// Use puts the texts of the files into effect if they are valid, and reports whether they differ
// from those in use.
func (f *Files[T]) Use(texts [][]byte) (changed bool, err error) {
	var previous *T
	if old := f.loaded.Load(); old != nil {
		if slices.EqualFunc(old.texts, texts, bytes.Equal) {
			return false, nil
		}
		previous = old.value
	}

	value, err := f.parse(texts, previous)
	if err != nil {
		return false, err
	}
	f.loaded.Store(&parsed[T]{value, texts})
	return true, nil
}

// Loaded returns the value that was last parsed, without checking the files for changes.
func (f *Files[T]) Loaded() *T { return f.loaded.Load().value }

// Current reloads the files if they have changed, which costs far less than a handshake. It returns
// the previous value while they are missing, incomplete or inconsistent, and logs each such cause
// once. A stalled file system delays only one caller.
func (f *Files[T]) Current(log Log) *T {
	if f.read == nil || !f.mu.TryLock() {
		return f.Loaded()
	}
	defer f.mu.Unlock()
	switch changed, err := f.load(f.read); {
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
