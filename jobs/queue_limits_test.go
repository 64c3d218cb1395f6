package jobs_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/jobs"
	"github.com/fdengine/fullduplex/jobs/wire"
)

// Reading or changing a limit takes one request, which names only that queue.
func TestLimitCallsTouchOneQueue(t *testing.T) {
	seen, inForce := make(chan wire.Request, 10), jobs.QueueLimits{Running: 1, Rate: 2}
	c := connect(t, jobs.Options{Addrs: []string{fakeNode(t, func(q wire.Request) []byte {
		if _, ok := q.(wire.Hello); ok {
			return wire.AppendWelcome(nil, wire.Welcome{Term: 1})
		}
		seen <- q
		return wire.AppendLimits(nil, inForce)
	})}})
	got, err := c.Limits(t.Context(), "q")
	require.NoError(t, err)
	require.Equal(t, inForce, got)
	require.Equal(t, wire.GetLimits{Queue: "q"}, <-seen)

	change := jobs.LimitsChange{Running: new(5)}
	got, err = c.ChangeLimits(t.Context(), "q", change)
	require.NoError(t, err)
	require.Equal(t, inForce, got)
	require.Equal(t, change, (<-seen).(wire.SetLimits).LimitsChange)
	require.Empty(t, seen)
}
