package target

import (
	"crypto/tls"
	"errors"
	"fmt"

	"github.com/fdengine/fullduplex/internal/tlscert"
	"github.com/fdengine/fullduplex/jobs/internal/textfile"
)

func (s *spec) parseTLSFiles() error {
	ca, _, err1 := s.take("tls-ca")
	cert, _, err2 := s.take("tls-cert")
	key, _, err3 := s.take("tls-key")
	err := errors.Join(err1, err2, err3)
	if err == nil {
		s.tls = tlscert.URLFiles{CA: ca, Cert: cert, Key: key}
	}
	return err
}

// loadTLSFiles reads the files into config, which is nil for a URL without TLS.
func loadTLSFiles(f tlscert.URLFiles, config *tls.Config) error {
	if err := f.Validate(config); err != nil {
		return err
	}
	if f.CA != "" {
		ca, err := tlscert.NewCA(f.CA).Open(textfile.Read)
		if err != nil {
			return fmt.Errorf("tls-ca: %w", err)
		}
		config.RootCAs = ca.Loaded()
	}
	if f.Cert != "" {
		pair, err := tlscert.NewPair(f.Cert, f.Key).Open(textfile.Read)
		if err != nil {
			return fmt.Errorf("tls-cert and tls-key: %w", err)
		}
		config.Certificates = []tls.Certificate{*pair.Loaded()}
	}
	return nil
}
