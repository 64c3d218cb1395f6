package services

import (
	"cmp"
	"fmt"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/process"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
	"github.com/fdengine/fullduplex/redis"
)

// jobsub returns a feature that submits a part of a file, resumes, and resumes once more with nothing left.
// length is the command that counts the jobs in key.
func jobsub(query, length, key string, flags ...string) feature {
	const rows, first = 6000, 500
	return func(t *testing.T, s *Service) error {
		t.Helper()
		dir, csv := t.TempDir(), []byte("id,email\n")
		for i := range rows {
			csv = fmt.Appendf(csv, "%d,user%[1]d@example.com\n", i)
		}
		require.NoError(t, os.WriteFile(filepath.Join(dir, "rows.csv"), csv, 0o600))
		to := "redis://" + s.Addr + "?" + query
		if s.Roots != nil {
			to = "rediss://" + s.Addr + "?" + query + "&tls-ca=" + url.QueryEscape(s.CAFile)
		}
		for _, want := range []int{first, rows, rows} {
			args := append([]string{"submit", "rows.csv", "--to", to, "--resume", "state"}, flags...)
			if want == first {
				args = append(args, "--limit", fmt.Sprint(first))
			}
			cmd := exec.CommandContext(bounded(t), filepath.Join(*binDir, "jobsub"), args...)
			cmd.Dir = dir
			if out, err := cmd.CombinedOutput(); err != nil {
				require.EqualValues(t, 0, s.Ask(length, key), "%s", out)
				return fmt.Errorf("%w: %s", err, out)
			}
			require.EqualValues(t, want, s.Ask(length, key))
		}
		read := map[string][]string{"LLEN": {"LRANGE", key, "0", "-1"}, "XLEN": {"XRANGE", key, "-", "+"}}[length]
		users := regexp.MustCompile("user[0-9]+@").FindAllString(fmt.Sprint(s.Ask(read...)), -1)
		slices.Sort(users)
		require.Equal(t, rows, len(slices.Compact(users)), "distinct rows")
		return nil
	}
}

func fdproxy(t *testing.T, s *Service) error {
	addr := testserver.FreeAddr(t)
	to := "redis://" + s.Addr
	if s.Roots != nil {
		to = "rediss://" + s.Addr + "?tls-ca=" + url.QueryEscape(s.CAFile)
	}
	cmd := exec.Command(filepath.Join(*binDir, "fdproxy"), "--listen", addr, "--to", to)
	p, err := process.Start(cmd, filepath.Join(t.TempDir(), "log"))
	require.NoError(t, err)
	defer p.Kill()
	require.Eventually(t, func() bool {
		_, err := ask(t.Context(), addr, "PING")
		return err == nil || !p.Running()
	}, hang, 10*time.Millisecond)
	require.True(t, p.Running(), p.Output())
	c, err := redis.New(redis.Options{Addr: addr}) // Open would find a cluster's nodes, and bypass the proxy
	require.NoError(t, err)
	defer closeClient(c)
	return cmp.Or(callWith(t, s, c), pushWith(t, s, c))
}
