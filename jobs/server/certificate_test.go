package server

import (
	"crypto/tls"
	"slices"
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
