package target_test

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/testserver"
	"github.com/fdengine/fullduplex/jobs/cmd/jobsub/internal/submit"
	"github.com/fdengine/fullduplex/jobs/cmd/jobsub/internal/target"
)

// A resumed run must send each job to the server that already has its id, whichever hash the
// earlier run used.
func TestDetectHashKeepsResentJobsOnTheirServer(t *testing.T) {
	t.Parallel()
	const n = 300
	var input strings.Builder
	for i := range n {
		fmt.Fprintf(&input, `{"id":"job-%d","payload":1}`+"\n", i)
	}
	sent := func(yield func(submit.Job, error) bool) {
		for i := range n {
			if !yield(submit.Job{Line: int64(i + 1), ID: fmt.Append(nil, "job-", i), Own: true}, nil) {
				return
			}
		}
	}
	a, b := testserver.StartRedis(t, testserver.RedisOptions{}), testserver.StartRedis(t, testserver.RedisOptions{})
	openBoth := func(stream string, o target.Options) target.Target {
		to, err := target.Open(t.Context(), []string{streamURL(a, stream), streamURL(b, stream)}, o)
		require.NoError(t, err)
		t.Cleanup(func() { require.NoError(t, to.Close()) })
		return to
	}
	for name, c := range map[string]struct{ legacy, detect, duplicates bool }{
		"current":    {detect: true},
		"legacy":     {legacy: true, detect: true},
		"undetected": {legacy: true, duplicates: true},
	} {
		submitAll(t, openBoth(name, target.Options{LegacyHash: c.legacy}), input.String())
		resumed := openBoth(name, target.Options{})
		if c.detect {
			require.NoError(t, target.DetectHash(t.Context(), resumed, sent))
		}
		submitAll(t, resumed, input.String())
		stored := a.Int("XLEN", name) + b.Int("XLEN", name)
		require.GreaterOrEqual(t, stored, n, name)
		require.Equal(t, c.duplicates, stored > n, "%s: %d entries", name, stored)
	}

	unreadable := errors.New("unreadable input")
	require.ErrorIs(t, target.DetectHash(t.Context(), openBoth("none", target.Options{}), func(yield func(submit.Job, error) bool) {
		yield(submit.Job{}, unreadable)
	}), unreadable)
}
