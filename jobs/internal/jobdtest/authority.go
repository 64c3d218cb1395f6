package jobdtest

import (
	"crypto/tls"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/fdengine/fullduplex/internal/testrig/certificate"
)

// Authority maintains the certificate, key and CA files that all nodes and clients of a cluster
// share. It is safe for concurrent use.
type Authority struct {
	certFile, caFile string // certFile also holds the private key
	mu               struct {
		sync.Mutex
		previous, current, next *certificate.Pair // CAs; all three are trusted, so that Renew fails no handshake in progress
	}
}

func newAuthority(dir string) (a *Authority, err error) {
	a = &Authority{certFile: filepath.Join(dir, "cert.pem"), caFile: filepath.Join(dir, "ca.pem")}
	if a.mu.next, err = certificate.Issue(nil); err != nil {
		return nil, err
	}
	a.mu.current = a.mu.next
	return a, a.Renew()
}

// Renew replaces the certificate with one from the next CA, and rotates the CA file. Two renewals
// retire every certificate and CA that was in use before.
func (a *Authority) Renew() error {
	a.mu.Lock()
	defer a.mu.Unlock()
	next, err := certificate.Issue(nil)
	if err != nil {
		return err
	}
	leaf, err := certificate.Issue(a.mu.next, relayHost, listenHost)
	if err != nil {
		return err
	}
	a.mu.previous = a.mu.current
	a.mu.current = a.mu.next
	a.mu.next = next
	trusted := slices.Concat(a.mu.previous.CertPEM, a.mu.current.CertPEM, a.mu.next.CertPEM)
	// The certificate and key share a file, because a node that started with a mismatched pair
	// would exit.
	return errors.Join(ReplaceFile(a.caFile, trusted), ReplaceFile(a.certFile, slices.Concat(leaf.CertPEM, leaf.KeyPEM)))
}

// IssueTo writes a certificate from the current CA, and its key, to a file for a single node.
func (a *Authority) IssueTo(file string, expiry time.Time) error {
	a.mu.Lock()
	defer a.mu.Unlock()
	leaf, err := certificate.IssueBetween(a.mu.current, time.Now().Add(-time.Hour), expiry, relayHost, listenHost)
	if err != nil {
		return err
	}
	return ReplaceFile(file, slices.Concat(leaf.CertPEM, leaf.KeyPEM))
}

// ReplaceFile replaces a file atomically. Calls for the same name must not overlap.
func ReplaceFile(name string, data []byte) error {
	if err := os.WriteFile(name+".new", data, 0o600); err != nil {
		return err
	}
	return os.Rename(name+".new", name)
}

// TLS returns a client configuration that accepts only the latest certificate. It is nil for a nil
// Authority.
func (a *Authority) TLS() *tls.Config {
	if a == nil {
		return nil
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	return &tls.Config{RootCAs: a.mu.current.Roots()}
}

func (a *Authority) flags() []string {
	if a == nil {
		return nil
	}
	return []string{"--tls-cert", a.certFile, "--tls-key", a.certFile, "--tls-ca", a.caFile}
}
