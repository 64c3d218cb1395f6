package redis

import (
	"crypto/x509"

	"github.com/fdengine/fullduplex/internal/tlshook"
)

func init() {
	tlshook.SetRoots = func(options any, roots func() *x509.CertPool) { options.(*Options).tlsRoots = roots }
}
