package tlscert

import (
	"crypto/x509"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

func TestOnlyANeededIssuerLimitsTheValidity(t *testing.T) {
	cert := func(subject, issuer string, end int64) *x509.Certificate {
		return &x509.Certificate{RawSubject: []byte(subject), RawIssuer: []byte(issuer), NotAfter: time.Unix(end, 0)}
	}
	end := func(rest ...*x509.Certificate) int64 {
		return ValidityOf(append([]*x509.Certificate{cert("leaf", "issuer", 5)}, rest...)).NotAfter.Unix()
	}
	require.EqualValues(t, 3, end(cert("issuer", "root", 3)))
	require.EqualValues(t, 5, end(cert("issuer", "root", 9), cert("root", "older root", 1)))
	require.EqualValues(t, 5, end(cert("issuer", "root", 1), cert("issuer", "root", 9)))
	require.EqualValues(t, 5, end(cert("issuer", "issuer", 1)), "clients use their own copy of a root")
}
