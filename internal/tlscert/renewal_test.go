package tlscert

import (
	"crypto/tls"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/certificate"
)

func TestRenewalWithAnExpiredCopyOfTheIssuer(t *testing.T) {
	past, future := time.Now().Add(-time.Minute), time.Now().Add(time.Hour)
	ca, err := certificate.Issue(nil)
	require.NoError(t, err)
	older, err := certificate.Issue(nil)
	require.NoError(t, err)
	expired, err := ca.SignedBy(older, past)
	require.NoError(t, err)
	valid, err := ca.SignedBy(older, future)
	require.NoError(t, err)
	parse := func(previous *tls.Certificate, end time.Time, issuer []byte) (*tls.Certificate, error) {
		leaf, err := certificate.IssueBetween(ca, past.Add(-time.Hour), end)
		require.NoError(t, err)
		return ParsePair(slices.Concat(leaf.CertPEM, issuer), leaf.KeyPEM, previous)
	}
	renew := func(previousIssuer []byte, end time.Time) error {
		previous, err := parse(nil, future, previousIssuer)
		require.NoError(t, err)
		_, err = parse(previous, end, expired)
		return err
	}
	assert.NoError(t, renew(nil, future), "clients have the issuer")
	assert.NoError(t, renew(expired, future))
	assert.ErrorContains(t, renew(expired, past), "expired")
	assert.ErrorContains(t, renew(valid, future), "expired", "clients may need the intermediate")
}
