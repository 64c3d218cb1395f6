package jobdtest

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
	"net"
	"os"
	"path/filepath"
	"sync"
	"time"
)

// Authority maintains the certificate, key and CA files that all nodes and clients of a cluster
// share. It is safe for concurrent use.
type Authority struct {
	certFile, caFile string // the first has the key too
	mu               struct {
		sync.Mutex
		previous, current, next ca // all three are trusted, so that no handshake in progress fails
	}
}

type ca struct {
	cert *x509.Certificate
	key  ed25519.PrivateKey
}

func newAuthority(dir string) (a *Authority, err error) {
	a = &Authority{certFile: filepath.Join(dir, "cert.pem"), caFile: filepath.Join(dir, "ca.pem")}
	if a.mu.next, err = newCA(); err != nil {
		return nil, err
	}
	a.mu.current = a.mu.next
	return a, a.Renew()
}

func newCA() (ca, error) {
	return issue(&x509.Certificate{IsCA: true, BasicConstraintsValid: true, KeyUsage: x509.KeyUsageCertSign}, ca{})
}

// issue completes the template for a new key. The zero issuer makes it self-signed.
func issue(template *x509.Certificate, issuer ca) (ca, error) {
	public, key, err := ed25519.GenerateKey(nil)
	if err != nil {
		return ca{}, err
	}
	template.Subject = pkix.Name{CommonName: rand.Text()}
	template.NotBefore, template.NotAfter = time.Now().Add(-time.Hour), time.Now().Add(24*time.Hour)
	if issuer.cert == nil {
		issuer = ca{template, key}
	}
	der, err := x509.CreateCertificate(rand.Reader, template, issuer.cert, public, issuer.key)
	if err != nil {
		return ca{}, err
	}
	cert, err := x509.ParseCertificate(der)
	return ca{cert, key}, err
}

// Renew replaces the certificate with one from the next CA, and rotates the CA file. After two
// renewals, nothing from before them is in use.
func (a *Authority) Renew() error {
	a.mu.Lock()
	defer a.mu.Unlock()
	next, err := newCA()
	if err != nil {
		return err
	}
	leaf, err := issue(&x509.Certificate{IPAddresses: []net.IP{net.ParseIP(relayHost), net.ParseIP(listenHost)}}, a.mu.next)
	if err != nil {
		return err
	}
	key, err := x509.MarshalPKCS8PrivateKey(leaf.key)
	if err != nil {
		return err
	}
	a.mu.previous, a.mu.current, a.mu.next = a.mu.current, a.mu.next, next
	// One file holds both, since a node that started between two replacements would exit.
	pair := append(encodeCertificates(leaf), pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: key})...)
	return errors.Join(ReplaceFile(a.caFile, encodeCertificates(a.mu.previous, a.mu.current, a.mu.next)), ReplaceFile(a.certFile, pair))
}

func encodeCertificates(all ...ca) (text []byte) {
	for _, c := range all {
		text = append(text, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: c.cert.Raw})...)
	}
	return text
}

// ReplaceFile writes a file so that no reader sees a part of it. Calls for one name must not overlap.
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
	roots := x509.NewCertPool()
	roots.AddCert(a.mu.current.cert)
	return &tls.Config{RootCAs: roots}
}

func (a *Authority) flags() []string {
	if a == nil {
		return nil
	}
	return []string{"--tls-cert", a.certFile, "--tls-key", a.certFile, "--tls-ca", a.caFile}
}
