package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/testserver"
)

// An invalid flag makes jobd exit with the no-restart code. A missing or mismatched file gives the
// ordinary failure code, because the file may still be created or renewed.
func TestInvalidFlagsHaveTheNoRestartCode(t *testing.T) {
	t.Parallel()
	a, b := testserver.NewCertificate(t), testserver.NewCertificate(t)
	junk := filepath.Join(t.TempDir(), "junk")
	require.NoError(t, os.WriteFile(junk, []byte("short\n"), 0o600))
	for want, lines := range map[int][]string{
		exitNoRestart: {
			"--tls-cert CERT DIR", "--tls-key KEY DIR", "--tls-ca CERT DIR", "--tls-cert missing DIR",
			"--tls-cert KEY --tls-key CERT DIR", "--tls-cert CERT --tls-key JUNK DIR", "--tls-cert DIR --tls-key KEY DIR",
			"--tls-cert CERT --tls-key KEY --tls-ca JUNK DIR",
			"--addr 127.0.0.1 DIR", "--addr 127.0.0.1:99999 DIR", "--addr :0 DIR",
			"--listen 127.0.0.1 DIR", "--listen 127.0.0.1:99999 DIR", "--listen 127.0.0.1:-1 DIR",
			"--secret-file JUNK DIR", "--secret-file DIR DIR", "--restore JUNK DIR", "--restore DIR DIR", "JUNK",
			"--nodes 10 DIR", "--nodes 1 --addr 127.0.0.1 DIR", "--nodes 1 --addr 127.0.0.1:x DIR", "--nodes 1 --addr 127.0.0.1:99999 DIR",
			"--max-bytes zz DIR", "--bogus DIR",
		},
		exitFailed: {
			"--secret-file missing DIR", "--restore missing DIR", "--tls-cert missing --tls-key KEY DIR",
			"--tls-cert CERT --tls-key OTHER DIR", "--tls-cert CERT --tls-key KEY --tls-ca missing DIR",
		},
	} {
		for _, line := range lines {
			for flag, want := range map[string]int{"": exitFailed, " --no-restart-exit-code=78": want} {
				files := strings.NewReplacer("CERT", a.CertFile, "KEY", a.KeyFile, "OTHER", b.KeyFile, "JUNK", junk, "DIR", t.TempDir())
				args := strings.Fields("--addr 127.0.0.1:0 " + line + flag)
				for i := range args {
					args[i] = files.Replace(args[i])
				}
				d := startJobd(t, args...)
				assert.Equal(t, want, d.exitCode(), "%s%s: %s", line, flag, d.Output())
			}
		}
	}
}
