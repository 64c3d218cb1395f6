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

// Certificate is a self-signed certificate for 127.0.0.1 and localhost, valid for a day.
type Certificate struct {
	Server            *tls.Config // presents the certificate
	Client            *tls.Config // trusts only this certificate
	CertFile, KeyFile string      // PEM files, removed when the test ends
}

// NewCertificate generates a Certificate and writes its files.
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

// tlsUnsupported probes binary for TLS support by running it with args and a nonexistent
// certificate file. It returns the output of a build without TLS, and "" if the build supports TLS
// or the binary is missing.
func tlsUnsupported(tb testing.TB, binary string, args []string) string {
	tb.Helper()
	path, err := exec.LookPath(binary)
	if err != nil {
		return ""
	}
	dir := tb.TempDir()
	ctx, cancel := context.WithTimeout(context.Background(), startTimeout)
	defer cancel()
	// Either build exits before it serves: one without TLS rejects the directives, and one with TLS
	// reports the missing file.
	out, _ := exec.CommandContext(ctx, path, append([]string{
		"--port", "0", "--dir", dir, "--save", "", "--daemonize", "no",
	}, append(args, "--tls-cert-file", filepath.Join(dir, "none.pem"))...)...).CombinedOutput()
	if bytes.Contains(out, []byte("none.pem")) && bytes.Contains(out, []byte("certificate")) {
		return ""
	}
	return string(out)
}
