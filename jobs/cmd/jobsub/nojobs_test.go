package main

import (
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/testserver"
)

func TestInputWithOnlyCorruptRecordsNeverSucceeds(t *testing.T) {
	t.Parallel()
	s := testserver.StartRedis(t, testserver.RedisOptions{})
	for table, again := range map[string]int{"n\nx\ny\n": exitFailed, "n\nx\n1\n": exitDone} {
		args := []string{"submit", "--to", "redis://" + s.Addr() + "?list=l", "--payload", `"${n:int}"`,
			"--resume", filepath.Join(t.TempDir(), "state"), namedFile(t, "in.csv", table)}
		code, _, _ := jobsub("", append(args, "--limit", "1")...)
		require.Equal(t, exitFailed, code)
		for _, mode := range []string{"--dry-run", "--quiet", "--json"} {
			code, _, errs := jobsub("", append(args, mode)...)
			require.Equal(t, again, code, errs)
			if again == exitFailed {
				require.Contains(t, errs, "no valid job")
				require.NotContains(t, errs, "do not affect the exit code")
			}
			code, _, errs = jobsub("", append(args, mode, "--skip-corrupt")...)
			require.Zero(t, code, errs)
		}
	}
}
