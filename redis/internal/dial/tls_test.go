package dial

import (
	"crypto/tls"
	"crypto/x509"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/memnet"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
	"github.com/fdengine/fullduplex/pool"
)

func TestCertificateMayNameNodeOrURL(t *testing.T) {
	cert := testserver.NewCertificate(t) // valid for localhost and 127.0.0.1
	for _, tc := range []struct {
		name, addr    string
		trusted, want bool
	}{
		{"localhost", "localhost:1", true, true},
		{"localhost", "node.test:1", true, true},
		{"name.test", "127.0.0.1:1", true, true},
		{"name.test", "node.test:1", true, false},
		{"localhost", "127.0.0.1:1", false, false},
	} {
		base := &tls.Config{ServerName: tc.name, RootCAs: x509.NewCertPool()}
		if tc.trusted {
			base.RootCAs = cert.Client.RootCAs
		}
		client, server := memnet.Pipe(memnet.Options{})
		served := make(chan error)
		go func() { served <- tls.Server(server, cert.Server).Handshake() }()
		err := tls.Client(client, Config{Pool: pool.Options{TLS: base}, TLSName: tc.name}.TLSFor(tc.addr)).Handshake()
		require.Equal(t, tc.want, <-served == nil, "%+v", tc)
		if tc.want {
			require.NoError(t, err, "%+v", tc)
		} else {
			require.ErrorAs(t, err, new(*tls.CertificateVerificationError), "%+v", tc)
		}
	}
}
