package tlscert

import (
	"crypto/tls"
	"errors"
)

// URLFiles are the PEM files that a Redis URL names with tls-ca, tls-cert and tls-key. Each may be empty.
type URLFiles struct{ CA, Cert, Key string }

// Validate checks that the files suit each other and config, which is nil for a URL without TLS.
func (f URLFiles) Validate(config *tls.Config) error {
	switch {
	case f == URLFiles{}:
	case config == nil:
		return errors.New("tls-ca, tls-cert and tls-key have no effect without TLS; use rediss://")
	case (f.Cert == "") != (f.Key == ""):
		return errors.New("tls-cert and tls-key need each other; if one file holds both, name it twice")
	case f.CA != "" && config.InsecureSkipVerify:
		return errors.New("tls-ca has no effect with skip_verify=true: want one of them")
	}
	return nil
}
