package main

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"slices"
	"sync/atomic"

	"github.com/fdengine/fullduplex/internal/tlscert"
	"github.com/fdengine/fullduplex/internal/tlshook"
	"github.com/fdengine/fullduplex/redis"
)

// keyPair holds a certificate that may be renewed. It is safe for concurrent use.
type keyPair struct {
	atomic.Pointer[parsedPair]
}

// parsedPair is a certificate with the contents of the two files that it was parsed from.
type parsedPair struct {
	parsed *tls.Certificate
	texts  [][]byte
}

func (p *keyPair) use(texts [][]byte) (changed bool, err error) {
	var previous *tls.Certificate
	if old := p.Load(); old != nil {
		if slices.EqualFunc(old.texts, texts, bytes.Equal) {
			return false, nil
		}
		previous = old.parsed
	}
	parsed, err := tlscert.ParsePair(texts[0], texts[1], previous)
	if err != nil {
		return false, err
	}
	p.Store(&parsedPair{parsed, texts})
	return true, nil
}

// parsedCA is a pool of CAs with the contents of the file that it was parsed from.
type parsedCA struct {
	parsed *x509.CertPool
	text   []byte
}

func (s *secrets) useCA(texts [][]byte) (changed bool, err error) {
	var previous *x509.CertPool
	if old := s.serverCA.Load(); old != nil {
		if bytes.Equal(old.text, texts[0]) {
			return false, nil
		}
		previous = old.parsed
	}
	parsed, err := tlscert.ParseCA(s.serverFiles.CA, texts[0], previous)
	if err != nil {
		return false, err
	}
	s.serverCA.Store(&parsedCA{parsed, texts[0]})
	return true, nil
}

func (s *secrets) certificate(*tls.ClientHelloInfo) (*tls.Certificate, error) {
	return s.forClients.Load().parsed, nil
}

// configureTLS makes each dial use the current contents of the URL's TLS files. The Sentinels share o.TLS.
func (s *secrets) configureTLS(o *redis.Options) {
	if s.serverFiles.CA != "" {
		tlshook.SetRoots(o, func() *x509.CertPool { return s.serverCA.Load().parsed })
	}
	if s.serverFiles.Cert != "" {
		o.TLS.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) {
			return s.forServer.Load().parsed, nil
		}
	}
}
