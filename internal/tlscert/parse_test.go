package tlscert

import (
	"testing"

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
		"indented":                {" " + block, errTruncated},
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
