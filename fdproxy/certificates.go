package main

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"log/slog"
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
	parsed   *tls.Certificate
	texts    [][]byte
	validity tlscert.Validity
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
	p.Store(&parsedPair{parsed, texts, tlscert.ValidityOf(tlscert.Chain(parsed))})
	return true, nil
}

func (p *keyPair) validity() tlscert.Validity { return p.Load().validity }

// ownCertificate is a certificate that the proxy presents.
type ownCertificate struct {
	pair   *keyPair
	source source
	side   string // who sees it: "clients" or "server"
}

func (s *secrets) ownCertificates() (all []ownCertificate) {
	if s.cert != "" {
		from := source{"--tls-cert and --tls-key", []string{s.cert, s.key}, s.forClients.use}
		all = append(all, ownCertificate{&s.forClients, from, "clients"})
	}
	if f := s.serverFiles; f.Cert != "" {
		from := source{"tls-cert and tls-key of --to", []string{f.Cert, f.Key}, s.forServer.use}
		all = append(all, ownCertificate{&s.forServer, from, "server"})
	}
	return all
}

// watchDates logs the expiry of the proxy's certificates, until ctx is done.
func (s *secrets) watchDates(ctx context.Context, log *slog.Logger) {
	for _, c := range s.ownCertificates() {
		tlscert.WatchDates(ctx, log.With("files", c.source.flags), c.pair.validity)
	}
}

// warnOfUnfinished names the loaded PEM files that have an unfinished block.
func (s *secrets) warnOfUnfinished(log *slog.Logger) {
	var files []string
	var texts [][]byte
	for _, c := range s.ownCertificates() {
		files = append(files, c.source.paths...)
		texts = append(texts, c.pair.Load().texts...)
	}
	if ca := s.serverCA.Load(); ca != nil {
		files = append(files, s.serverFiles.CA)
		texts = append(texts, ca.text)
	}
	for _, file := range tlscert.Unfinished(files, texts) {
		log.Warn(tlscert.UnfinishedWarning, "file", file)
	}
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
