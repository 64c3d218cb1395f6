package dial

import (
	"crypto/tls"
	"crypto/x509"
	"net"
)

// TLSFor returns the TLS configuration for one server. When a URL lists several, a certificate may
// name either the server itself or the host of the URL: managed clusters announce IP addresses and
// share one certificate, while self-hosted nodes often have one each.
func (c Config) TLSFor(addr string) *tls.Config {
	base := c.Pool.TLS
	if c.TLSRoots != nil {
		base = base.Clone()
		base.RootCAs = c.TLSRoots()
	}
	host, _, err := net.SplitHostPort(addr)
	if err != nil || c.TLSName == "" || host == c.TLSName || base.ServerName != "" && base.ServerName != c.TLSName {
		return base
	}
	config := base.Clone()
	config.ServerName = host
	if net.ParseIP(host) != nil { // SNI cannot carry an IP address
		config.ServerName = c.TLSName
	}
	if !base.InsecureSkipVerify {
		// crypto/tls checks exactly one name, so verifyEither takes over all of its verification.
		config.InsecureSkipVerify, config.VerifyPeerCertificate = true, nil
		config.VerifyConnection = func(state tls.ConnectionState) error { return verifyEither(base, state, host, c.TLSName) }
	}
	return config
}

// verifyEither verifies the peer's chain for one of two names, then runs the callbacks of config.
func verifyEither(config *tls.Config, state tls.ConnectionState, name, other string) (err error) {
	leaf := state.PeerCertificates[0] // never empty on the client side
	options := x509.VerifyOptions{DNSName: name, Roots: config.RootCAs, Intermediates: x509.NewCertPool()}
	if leaf.VerifyHostname(other) == nil {
		options.DNSName = other
	}
	if config.Time != nil {
		options.CurrentTime = config.Time()
	}
	raw := [][]byte{leaf.Raw}
	for _, cert := range state.PeerCertificates[1:] {
		options.Intermediates.AddCert(cert)
		raw = append(raw, cert.Raw)
	}
	if state.VerifiedChains, err = leaf.Verify(options); err != nil {
		return &tls.CertificateVerificationError{UnverifiedCertificates: state.PeerCertificates, Err: err}
	}
	if config.VerifyPeerCertificate != nil {
		err = config.VerifyPeerCertificate(raw, state.VerifiedChains)
	}
	if err == nil && config.VerifyConnection != nil {
		err = config.VerifyConnection(state)
	}
	return err
}
