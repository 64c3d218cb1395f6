// Package tlsfiles keeps a server's certificate files loaded while they are renewed.
package tlsfiles

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"sync/atomic"

	"github.com/fdengine/fullduplex/internal/tlscert"
	"github.com/fdengine/fullduplex/jobs/internal/incurable"
	"github.com/fdengine/fullduplex/jobs/internal/textfile"
)

// Files are the files of --tls-cert, --tls-key and --tls-ca. The zero value has none.
type Files struct {
	pair    *tlscert.Files[tls.Certificate]
	ca      *tlscert.Files[x509.CertPool] // nil = use the system's root CAs
	Logger  *slog.Logger
	checked atomic.Pointer[checkedPair] // nil without a CA file
}

// checkedPair is a certificate, and whether the CA file verified it when it was loaded.
type checkedPair struct {
	pair     *tls.Certificate
	verified bool
}

// Open loads the files and returns a TLS configuration that picks up a renewed certificate and key.
// ca may be empty.
func (t *Files) Open(cert, key, ca string) (_ *tls.Config, err error) {
	t.pair, err = tlscert.NewPair(cert, key).Open(textfile.Read)
	if missing, ok := errors.AsType[*fs.PathError](err); ok && missing.Path == "" {
		err = errors.New("both flags are required for TLS")
	}
	if err != nil {
		// A key that does not match the certificate is not marked as a permanent failure, since a
		// renewal replaces the two files one after the other.
		if cert == "" || key == "" || lacksPEM(cert, "CERTIFICATE") || lacksPEM(key, "PRIVATE KEY") {
			err = incurable.Mark(err)
		}
		return nil, fmt.Errorf("--tls-cert and --tls-key: %w", err)
	}
	t.pair.WarnOfUnfinished(t.log)
	if ca != "" {
		if t.ca, err = tlscert.NewCA(ca).Open(textfile.Read); err != nil {
			if lacksPEM(ca, "CERTIFICATE") {
				err = incurable.Mark(err)
			}
			return nil, fmt.Errorf("--tls-ca: %w", err)
		}
		if ca != cert && ca != key {
			t.ca.WarnOfUnfinished(t.log)
		}
		t.checked.Store(&checkedPair{t.pair.Loaded(), tlscert.Verify(t.pair.Loaded(), t.ca.Loaded()) == nil})
	}
	return &tls.Config{
		GetCertificate: func(*tls.ClientHelloInfo) (*tls.Certificate, error) { return t.certificate(), nil },
	}, nil
}

// certificate returns the current certificate. It warns once of a new one that the CA file does not
// verify, unless it did not verify the last either: the file need only cover the other nodes.
func (t *Files) certificate() *tls.Certificate {
	last := t.checked.Load()
	pair := t.pair.Current(t.log)
	if last == nil || last.pair == pair {
		return pair
	}
	roots := t.Roots()
	err := tlscert.Verify(pair, roots)
	first := t.checked.CompareAndSwap(last, &checkedPair{pair, err == nil})
	verifiedLast := last.verified || tlscert.Verify(last.pair, roots) == nil
	if first && verifiedLast && err != nil {
		t.Logger.Warn("--tls-ca does not verify the new certificate, so nodes and clients may refuse it: add its CA to every CA file", "err", err)
	}
	return pair
}

// Validity returns the dates of the certificate that the next client would get.
func (t *Files) Validity() tlscert.Validity {
	return tlscert.ValidityUnder(t.certificate(), t.Roots)
}

// Roots returns the current CA pool, or nil to use the system's root CAs.
func (t *Files) Roots() *x509.CertPool {
	if t.ca == nil {
		return nil
	}
	return t.ca.Current(t.log)
}

// Reload handles SIGHUP. It rereads changed certificate files now instead of at the next handshake,
// and logs the certificate in use.
func (t *Files) Reload() {
	if t.pair == nil {
		t.Logger.Info("ignoring SIGHUP: there is no certificate to reload")
		return
	}
	t.Roots()
	if leaf := t.certificate().Leaf; leaf != nil {
		t.Logger.Info("certificate in use", "serial", leaf.SerialNumber.Text(16), "expires", leaf.NotAfter)
	}
}

func (t *Files) log(level slog.Level, msg string, args ...any) {
	t.Logger.Log(context.Background(), level, msg, args...)
}

// lacksPEM reports whether name is a directory, or a non-empty file without the given PEM label. An
// empty file does not count, because a certificate renewal may be rewriting it.
func lacksPEM(name, label string) bool {
	info, err := os.Stat(name)
	if err != nil || !info.Mode().IsRegular() {
		return err == nil && info.IsDir()
	}
	b, err := textfile.Read(name)
	return err == nil && len(b) > 0 && !bytes.Contains(b, []byte(label+"-----"))
}
