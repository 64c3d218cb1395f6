package server

import (
	"crypto/tls"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/certificate"
)

func TestAnExpiredCrossSignatureOfATrustedCADoesNotCount(t *testing.T) {
	ca, err := certificate.Issue(nil)
	require.NoError(t, err)
	older, err := certificate.Issue(nil)
	require.NoError(t, err)
	leaf, err := certificate.Issue(ca, "127.0.0.1")
	require.NoError(t, err)
	expired, err := ca.SignedBy(older, time.Now().Add(-time.Minute))
	require.NoError(t, err)
	pair, err := tls.X509KeyPair(slices.Concat(leaf.CertPEM, expired), leaf.KeyPEM)
	require.NoError(t, err)

	s := &Server{o: Options{TLS: &tls.Config{Certificates: []tls.Certificate{pair}, RootCAs: older.Roots()}}}
	require.ErrorContains(t, s.validity().Check(time.Now()), "expired")
	s.o.RootCAs = ca.Roots
	require.NoError(t, s.validity().Check(time.Now()))
}

func TestCloseDoesNotWaitForAStalledCertificate(t *testing.T) {
	t.Parallel()
	asked, closed := make(chan struct{}), make(chan error, 1)
	stall := sync.OnceFunc(func() { close(asked); <-t.Context().Done() })
	s, err := Start(Options{Dir: t.TempDir(), Addr: "127.0.0.1:0", TLS: &tls.Config{
		GetCertificate: func(*tls.ClientHelloInfo) (*tls.Certificate, error) { stall(); return nil, nil },
	}})
	require.NoError(t, err)
	<-asked
	go func() { closed <- s.Close() }()
	select {
	case err := <-closed:
		require.NoError(t, err)
	case <-time.After(30 * time.Second):
		t.Fatal("Close waits for GetCertificate")
	}
}
