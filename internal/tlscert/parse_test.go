package tlscert

import (
	"crypto/tls"
	"crypto/x509"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/certificate"
)

func TestAChainIsRenewedWholeOrNotAtAll(t *testing.T) {
	p, err := certificate.Issue(nil)
	require.NoError(t, err)
	previous, err := ParsePair(p.CertPEM, p.KeyPEM, nil)
	require.NoError(t, err)
	block := string(p.CertPEM)
	for name, c := range map[string]struct {
		rest string
		want error
	}{
		"joined files with a BOM": {"\ufeff" + block, nil},
		"output of s_client":      {block + "---\nServer certificate\n", nil},
		"indented":                {" " + block, nil},
		"indented and cut":        {" " + block[:3], errTruncated},
		"cut in the dashes":       {block[:3], errTruncated},
		"cut in the body":         {block[:99], errTruncated},
	} {
		t.Run(name, func(t *testing.T) {
			pair, err := ParsePair([]byte(block+c.rest), p.KeyPEM, previous)
			require.Equal(t, c.want, err)
			if err == nil {
				require.Equal(t, 2, len(pair.Certificate))
			}
		})
	}
}

func TestLayoutsWorkAtStartAndRenewal(t *testing.T) {
	ca, err := certificate.Issue(nil)
	require.NoError(t, err)
	leaf, err := certificate.Issue(ca)
	require.NoError(t, err)
	both := ca.Roots()
	both.AddCert(leaf.Cert)
	for name, layout := range map[string]func(string) string{
		"first line indented": func(s string) string { return "  " + s },
		"all lines indented":  func(s string) string { return "\t" + strings.ReplaceAll(s, "\n", "\r\n\t") },
		"no-break spaces":     func(s string) string { return strings.ReplaceAll(s, "\n", "\n\u00a0") },
		"joined":              strings.TrimSpace,
		"joined and indented": func(s string) string { return "\ufeff " + strings.TrimSpace(s) },
		"joined to a heading": func(s string) string { return "Bag Attributes\n" + strings.TrimSpace(s) },
	} {
		t.Run(name, func(t *testing.T) {
			text := []byte(layout(string(leaf.CertPEM)) + layout(string(ca.CertPEM)) + layout(string(leaf.KeyPEM)))
			var pair *tls.Certificate
			var roots *x509.CertPool
			for range 2 {
				pair, err = ParsePair(text, text, pair)
				require.NoError(t, err)
				require.Equal(t, [][]byte{leaf.Cert.Raw, ca.Cert.Raw}, pair.Certificate)
				roots, err = ParseCA("ca", text, roots)
				require.NoError(t, err)
				require.True(t, both.Equal(roots))
			}
		})
	}

	pair, err := ParsePair([]byte(" "+string(ca.CertPEM)+string(leaf.CertPEM)), leaf.KeyPEM, nil)
	require.NoError(t, err, "an indented block precedes the leaf")
	require.Equal(t, leaf.Cert.Raw, pair.Certificate[0])
	roots, err := ParseCA("ca", []byte(string(ca.CertPEM)+"# "+string(leaf.CertPEM)), both)
	require.NoError(t, err)
	require.True(t, ca.Roots().Equal(roots), "a block that is commented out is not trusted")
}

func TestIndentedOldCertificateWithTheSameKeyIsSkipped(t *testing.T) {
	current, err := certificate.Issue(nil)
	require.NoError(t, err)
	old, err := current.SignedBy(current, time.Now().Add(time.Hour))
	require.NoError(t, err)

	pair, err := ParsePair([]byte(" "+string(old)+string(current.CertPEM)), current.KeyPEM, nil)
	require.NoError(t, err)
	require.Equal(t, [][]byte{current.Cert.Raw}, pair.Certificate)
}
