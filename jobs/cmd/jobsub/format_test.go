package main

import (
	"path/filepath"
	"testing"

	"github.com/cespare/xxhash/v2"
	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/testserver"
	"github.com/fdengine/fullduplex/jobs/cmd/jobsub/internal/state"
)

func TestFormatAutoFollowsTheFirstNonBlankLine(t *testing.T) {
	t.Parallel()
	s := testserver.StartRedis(t, testserver.RedisOptions{})
	for name, tc := range map[string]struct{ in, from, want string }{
		"ndjson":          {"\xef\xbb\xbf\n {\"payload\":1}\n", "1", "[1]"},
		"text":            {"\na\n{\"payload\":1}\n", "1", `[a {"payload":1}]`},
		"even if skipped": {"a\n{\"payload\":1}\n", "2", `[{"payload":1}]`},
		"empty":           {"", "1", "[]"},
	} {
		s.Text("FLUSHALL")
		code, _, errs := jobsub(tc.in, "submit", "--format", "auto", "--from-line", tc.from, "--to", "redis://"+s.Addr()+"?list=l")
		require.Zero(t, code, "%s: %s", name, errs)
		require.Equal(t, tc.want, s.Text("LRANGE", "l", "0", "-1"), name)
	}
}

func TestResumeAcceptsAnyEquivalentFormat(t *testing.T) {
	const text, object, to = "a\n", "{\"payload\":1}\n", "redis://127.0.0.1:1/0?stream=jobs"
	for _, tc := range []struct {
		first, stored, given string
		ok                   bool
	}{
		{text, "auto", "", true},
		{text, "auto", "lines", true},
		{text, "auto", "ndjson", false},
		{text, "lines", "auto", true},
		{text, "lines", "", false},
		{object, "auto", "ndjson", true},
		{object, "auto", "lines", false},
		{object, "ndjson", "auto", true},
		{object, "lines", "auto", false},
		// The earlier run skipped a corrupt first line, at which a new run would stop.
		{"{\"payload\":\n", "auto", "", true},
		{text, "ndjson", "", true},
	} {
		path := filepath.Join(t.TempDir(), "state")
		j, err := state.Open(path)
		require.NoError(t, err)
		require.NoError(t, j.Start(state.Origin{
			Settings: map[string]string{"format": tc.stored, "ids": "auto", "queue": "default"},
			Targets:  []state.Place{{Name: to}},
		}))
		j.Sending(1, xxhash.Sum64String(tc.first))
		require.NoError(t, j.Flush())
		require.NoError(t, j.Close())

		args := []string{"submit", "--dry-run", "--skip-corrupt", "--to", to, "--resume", path, file(t, tc.first+object)}
		if tc.given != "" {
			args = append(args, "--format", tc.given)
		}
		code, out, errs := jobsub("", args...)
		if tc.ok {
			require.Zero(t, code, "%+v: %s", tc, errs)
			require.Contains(t, out, "nothing was sent: jobs=1 ", "%+v", tc)
		} else {
			require.Equal(t, exitFailed, code, "%+v", tc)
			require.Contains(t, errs, "was begun with format", "%+v", tc)
		}
	}
}
