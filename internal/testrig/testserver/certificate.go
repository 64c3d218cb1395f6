package testserver

import (
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/fdengine/fullduplex/internal/testrig/certificate"
)

// Certificate is a self-signed one for 127.0.0.1 and localhost, valid for a day.
type Certificate struct {
	Server            *tls.Config // serves it
	Client            *tls.Config // trusts it and nothing else
	CertFile, KeyFile string      // PEM, removed with the test
}

// NewCertificate makes one.
func NewCertificate(tb testing.TB) Certificate {
	tb.Helper()
	pair, err := certificate.Issue(nil, "localhost", "127.0.0.1")
	if err != nil {
		tb.Fatal(err)
	}
	dir := tb.TempDir()
	c := Certificate{
		CertFile: filepath.Join(dir, "cert.pem"), KeyFile: filepath.Join(dir, "key.pem"),
		Server: &tls.Config{Certificates: []tls.Certificate{{Certificate: [][]byte{pair.Cert.Raw}, PrivateKey: pair.Key}}},
		Client: &tls.Config{RootCAs: pair.Roots(), ServerName: "127.0.0.1"},
	}
	if err := errors.Join(os.WriteFile(c.CertFile, pair.CertPEM, 0o600), os.WriteFile(c.KeyFile, pair.KeyPEM, 0o600)); err != nil {
		tb.Fatal(err)
	}
	return c
}

// tlsUnsupported starts binary with the TLS arguments and nothing to listen on. A build without TLS ends at once
// and says why; one that can serve it answers on the TLS port and is ended. A missing binary is no answer here.
func tlsUnsupported(tb testing.TB, binary string, args []string) string {
	tb.Helper()
	path, err := exec.LookPath(binary)
	if err != nil {
		return ""
	}
	dir := tb.TempDir()
	ctx, cancel := context.WithTimeout(context.Background(), startTimeout)
	defer cancel()
	// Bad values are found before anything is served: a directive that does not exist, or a file that does not.
	out, _ := exec.CommandContext(ctx, path, append([]string{
		"--port", "0", "--dir", dir, "--save", "", "--daemonize", "no",
	}, append(args, "--tls-cert-file", filepath.Join(dir, "none.pem"))...)...).CombinedOutput()
	if bytes.Contains(out, []byte("none.pem")) && bytes.Contains(out, []byte("certificate")) {
		return ""
	}
	return string(out)
}
