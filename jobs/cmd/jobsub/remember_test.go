package main

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestASecondLoadWithRememberAddsNothingTwice(t *testing.T) {
	eachFramework(t, func(t *testing.T, r *frameworkRig) {
		r.to += "&remember=1h"
		const first, more = "id\na\nb\n", "c\n"
		flags := []string{"--format", "csv", "--id-column", "id"}
		s, errs := r.submit(first, flags...)
		require.Zero(t, s.Exit, errs)
		require.Len(t, r.jobs(), 2)

		// The workers finish the jobs, and remove them.
		r.server.Text("EVAL", `for _, key in ipairs(redis.call('KEYS', '*')) do
			if not string.find(key, ':sent:') then redis.call('DEL', key) end end return 'OK'`, "0")
		s, errs = r.submit(first+more, flags...)
		require.Zero(t, s.Exit, errs)
		require.EqualValues(t, 2, s.Known)
		require.Len(t, r.jobs(), 1)

		for _, mode := range []string{"--dry-run", "--quiet"} {
			code, _, errs := jobsub(first, strings.Fields("submit --format csv --to "+r.to+" "+mode)...)
			require.Equal(t, exitFailed, code, errs)
			require.Contains(t, errs, "--id-column")
		}
		require.Len(t, r.jobs(), 1)
	})
}

// The option decides the form of the generated ids only in the first run of a state.
func TestAResumeMayAddOrDropRemember(t *testing.T) {
	t.Parallel()
	for _, params := range [][2]string{{"", "&remember=1h"}, {"&remember=1h", ""}} {
		r := newFrameworkRig(t, "sidekiq")
		to := r.to
		flags := []string{"--ids", "always", "--limit", "1", "--resume", filepath.Join(t.TempDir(), "state"), file(t, script("nn"))}
		for _, param := range params {
			r.to = to + param
			s, errs := r.submit("", flags...)
			require.Zero(t, s.Exit, errs)
		}
		require.Len(t, r.jobs(), 2)
	}
}
