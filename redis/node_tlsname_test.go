package redis

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"net"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/scripted"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
)

func TestNodeCertificateMayNameTheNodeOrURLHost(t *testing.T) {
	cert := testserver.NewCertificate(t) // the certificate is valid for localhost and 127.0.0.1
	l, err := tls.Listen("tcp", "127.0.0.1:0", cert.Server)
	require.NoError(t, err)
	server := scripted.New(scripted.Options{})
	server.Serve(l)
	defer server.Close()
	for _, tc := range []struct {
		url           string
		trusted, want bool
	}{
		{"rediss://localhost?addr=127.0.0.2:1", true, true},
		{"rediss://localhost?addr=node.test:1", true, true},
		{"rediss://localhost?addr=127.0.0.2:1&master_name=m", true, true},
		{"rediss://name.test?addr=127.0.0.1:1", true, true},
		{"rediss://name.test?addr=localhost:1", true, true},
		{"rediss://name.test?addr=node.test:1", true, false},
		{"rediss://localhost?addr=127.0.0.2:1&tls_verify_node_host=true", true, false},
		{"rediss://localhost?addr=127.0.0.1:1", false, false},
	} {
		o, err := ParseURL(tc.url)
		require.NoError(t, err)
		o.TLS.RootCAs = x509.NewCertPool()
		if tc.trusted {
			o.TLS.RootCAs = cert.Client.RootCAs
		}
		o.Addr = o.Addrs[1]
		o.Addrs = nil
		o.MasterName = ""
		o.DialFunc = func(ctx context.Context, network, _ string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, network, l.Addr().String())
		}
		c, err := New(o)
		require.NoError(t, err)
		err = c.Ping(bg)
		require.NoError(t, c.Close())
		<-c.Done()
		if tc.want {
			require.NoError(t, err, tc.url)
		} else {
			require.ErrorAs(t, err, new(*tls.CertificateVerificationError), tc.url)
		}
	}
}
