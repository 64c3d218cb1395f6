package jobs_test

import (
	"encoding/pem"
	"net/http/httptest"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/jobs"
	"github.com/fdengine/fullduplex/jobs/server"
)

func TestParseURLReadsAddressesSecretAndTLSOptions(t *testing.T) {
	secret := filepath.Join(t.TempDir(), "secret")
	require.NoError(t, os.WriteFile(secret, []byte("0123456789abcdef\n"), 0o600))
	o, err := jobs.ParseURL("jobds://a:1,[::1]:2/?secret-file=" + secret)
	require.NoError(t, err)
	require.Equal(t, []string{"a:1,[::1]:2"}, o.Addrs)
	require.Equal(t, "0123456789abcdef", o.Secret)
	require.NotNil(t, o.TLS)

	require.NoError(t, os.WriteFile(secret, []byte("short"), 0o600))
	for text, want := range map[string]string{
		"redis://a:1":                       "want jobd://",
		"jobd://":                           "no address",
		"jobd://a:99999":                    "99999",
		"jobd://a?queue=x":                  `unknown parameter "queue"`,
		"jobd://a?tls-ca=x":                 "tls-ca is for jobds://",
		"jobds://a?tls-ca=" + secret:        "has no certificate",
		"jobd://a?secret-file=" + secret:    "has 5 characters: want at least 16",
		"jobd://a?secret-file=/nowhere/to/": "no such file",
	} {
		_, err := jobs.ParseURL(text)
		require.ErrorContains(t, err, want, text)
	}
}

func TestSecretAndCertificateFilesMayHaveABOM(t *testing.T) {
	t.Parallel()
	file := filepath.Join(t.TempDir(), "file")
	require.NoError(t, os.WriteFile(file, []byte("\ufeff0123456789abcdef\r\n"), 0o600))
	secret, err := jobs.ReadSecret(file)
	require.NoError(t, err)
	addr := start(t, server.Options{Secret: "0123456789abcdef"}).Addr()
	_, err = connect(t, jobs.Options{Addrs: []string{addr}, Secret: secret}).Stats(t.Context())
	require.NoError(t, err)

	s := httptest.NewTLSServer(nil)
	defer s.Close()
	cert := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: s.Certificate().Raw})
	require.NoError(t, os.WriteFile(file, append([]byte("\ufeff"), cert...), 0o600))
	_, err = jobs.ReadCA(file)
	require.NoError(t, err)
}
