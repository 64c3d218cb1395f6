package server

import (
	"crypto/tls"
	"crypto/x509"
	"net"

	"github.com/fdengine/fullduplex/internal/tlscert"
	"github.com/fdengine/fullduplex/panics"
)

// validity returns the dates of the certificate that a client gets at this node's address. They are
// zero without TLS, or if only a real handshake can select the certificate.
func (s *Server) validity() tlscert.Validity {
	config := s.o.TLS
	if config == nil || config.GetConfigForClient != nil {
		return tlscert.Validity{}
	}
	hello := &tls.ClientHelloInfo{}
	if host, _, _ := net.SplitHostPort(s.o.Addr); net.ParseIP(host) == nil {
		hello.ServerName = host
	}
	var pair *tls.Certificate
	asks := len(config.Certificates) == 0 || hello.ServerName != "" // the rule of crypto/tls
	if asks && config.GetCertificate != nil {
		err := panics.Isolate("GetCertificate", func() (err error) { // it may rely on hello.Conn
			pair, err = config.GetCertificate(hello)
			return err
		})
		if err != nil {
			return tlscert.Validity{}
		}
	}
	if pair == nil && len(config.Certificates) == 1 {
		pair = &config.Certificates[0]
	}
	if pair == nil {
		return tlscert.Validity{}
	}
	return tlscert.ValidityUnder(pair, s.roots)
}

// roots returns the CAs that this node trusts now, or nil for the system's.
func (s *Server) roots() *x509.CertPool {
	if s.o.RootCAs != nil {
		return s.o.RootCAs()
	}
	return s.o.TLS.RootCAs
}
