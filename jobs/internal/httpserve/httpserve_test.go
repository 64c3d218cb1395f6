package httpserve

import (
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"testing"

	"github.com/spf13/cobra"
	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"

	"github.com/fdengine/fullduplex/internal/testrig/testserver"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

func TestATokenAndTLSPermitAnyListenAddress(t *testing.T) {
	cert := testserver.NewCertificate(t)
	token := filepath.Join(t.TempDir(), "token")
	require.NoError(t, os.WriteFile(token, []byte("\ufeff0123456789abcdef\r\n"), 0o600))

	var f Flags
	c := new(cobra.Command)
	f.Add(c)
	require.NoError(t, c.ParseFlags([]string{"--listen=:8443", "--token-file", token, "--tls-cert", cert.CertFile, "--tls-key", cert.KeyFile}))
	srv, err := f.server("test", http.NotFoundHandler())
	require.NoError(t, err)
	require.Equal(t, ":8443", srv.Addr)

	request := httptest.NewRequest(http.MethodGet, "/", nil)
	for password, status := range map[string]int{"0123456789abcdef": http.StatusNotFound, "": http.StatusUnauthorized} {
		request.SetBasicAuth("any", password)
		response := httptest.NewRecorder()
		srv.Handler.ServeHTTP(response, request)
		require.Equal(t, status, response.Code)
	}
}
