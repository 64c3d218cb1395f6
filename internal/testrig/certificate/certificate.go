// Package certificate issues the TLS certificates of tests.
package certificate

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"net"
	"time"
)

// Pair is a certificate and its private key.
type Pair struct {
	Cert            *x509.Certificate
	Key             *ecdsa.PrivateKey
	CertPEM, KeyPEM []byte
}

// Issue returns a certificate for server and client use with the given names and IP addresses,
// valid for a day. If issuer is nil, the result is a self-signed CA certificate.
func Issue(issuer *Pair, hosts ...string) (*Pair, error) {
	return IssueBetween(issuer, time.Now().Add(-time.Hour), time.Now().Add(24*time.Hour), hosts...)
}

// IssueBetween is like [Issue], with the given period of validity.
func IssueBetween(issuer *Pair, notBefore, notAfter time.Time, hosts ...string) (*Pair, error) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, err
	}
	template := &x509.Certificate{
		Subject:   pkix.Name{CommonName: "fullduplex test " + rand.Text()},
		NotBefore: notBefore, NotAfter: notAfter,
		KeyUsage:    x509.KeyUsageDigitalSignature,
		ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth},
	}
	for _, host := range hosts {
		if ip := net.ParseIP(host); ip != nil {
			template.IPAddresses = append(template.IPAddresses, ip)
		} else {
			template.DNSNames = append(template.DNSNames, host)
		}
	}
	if issuer == nil {
		template.IsCA, template.BasicConstraintsValid = true, true
		template.KeyUsage |= x509.KeyUsageCertSign
		issuer = &Pair{Cert: template, Key: key}
	}
	der, err := x509.CreateCertificate(rand.Reader, template, issuer.Cert, &key.PublicKey, issuer.Key)
	if err != nil {
		return nil, err
	}
	keyDER, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		return nil, err
	}
	cert, err := x509.ParseCertificate(der)
	return &Pair{
		Cert: cert, CertPEM: pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}),
		Key: key, KeyPEM: pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: keyDER}),
	}, err
}

// SignedBy returns p's name and key as an intermediate of issuer that ends at notAfter, in PEM format.
func (p *Pair) SignedBy(issuer *Pair, notAfter time.Time) ([]byte, error) {
	template := *p.Cert
	template.NotAfter = notAfter
	der, err := x509.CreateCertificate(rand.Reader, &template, issuer.Cert, &p.Key.PublicKey, issuer.Key)
	return pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}), err
}

// Roots returns a pool that trusts only this certificate.
func (p *Pair) Roots() *x509.CertPool {
	roots := x509.NewCertPool()
	roots.AddCert(p.Cert)
	return roots
}
