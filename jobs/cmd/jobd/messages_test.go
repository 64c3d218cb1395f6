package main

import (
	"io"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/testserver"
)

func TestCommonMistakesAreExplainedOnce(t *testing.T) {
	dir := t.TempDir()
	cert := testserver.NewCertificate(t)
	addr := testserver.FreeAddr(t)
	missing := filepath.Join(dir, "missing")
	backup := filepath.Join(missing, "jobs.backup")
	for want, args := range map[string][]string{
		"usage: jobd [flags] DIR":             {},
		"usage: jobd work [flags] -- COMMAND": {"work"},
		"usage: jobd job get ID":              {"job", "get"},
		"both flags are required":             {"--addr", addr, "--tls-cert", cert.CertFile, dir},
		missing:                               {"--addr", addr, "--tls-cert", cert.CertFile, "--tls-key", cert.KeyFile, "--tls-ca", missing, dir},
		"cannot create " + backup + ": ":      {"backup", "--to", "jobd://" + addr, backup},
		"no-such-dir":                         {"recover", filepath.Join(dir, "no-such-dir")},
		"want a numeric port":                 {"--nodes", "3", "--addr", "127.0.0.1:x", dir},
	} {
		t.Run(filepath.Base(want), func(t *testing.T) {
			var errs lockedBuffer
			require.Equal(t, exitFailed, run(args, std{io.Discard, &errs}))
			require.Equal(t, 1, strings.Count(errs.String(), want), errs.String())
		})
	}
}
