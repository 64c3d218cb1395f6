package testserver

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"
)

// StartTwemproxy starts a twemproxy that shards its keys over the servers, by their hash tags. It skips the test if that
// optional program is missing.
func StartTwemproxy(tb testing.TB, shards ...*Redis) *Process {
	if _, err := exec.LookPath("nutcracker"); err != nil {
		tb.Skip("twemproxy is not installed (Debian package nutcracker)")
	}
	return Start(tb, Spec{
		Binary: "nutcracker", Package: "nutcracker",
		Args: func(p Place) []string {
			conf := filepath.Join(p.Dir, "conf.yml")
			text := fmt.Sprintf("a:\n  listen: 127.0.0.1:%d\n  redis: true\n  hash: md5\n  hash_tag: \"{}\"\n  distribution: modula\n  servers:\n", p.Port)
			for _, s := range shards {
				text += fmt.Sprintf("   - %s:1\n", s.Addr())
			}
			require.NoError(tb, os.WriteFile(conf, []byte(text), 0o600))
			return []string{"-c", conf, "-a", "127.0.0.2", "-s", fmt.Sprint(p.Port), "-o", "/dev/stderr", "-p", filepath.Join(p.Dir, "pid")}
		},
		Ready: func(ctx context.Context, at Ask) error {
			w, err := NewWitness(ctx, "tcp", at.Addr, nil)
			if err != nil {
				return err
			}
			defer w.Close()
			_, err = w.Do("PING")
			return err
		},
	})
}
