package api

import (
	"fmt"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/jobs"
)

// A request with a repeated request id changes nothing, so the response must show the current
// limits and not the requested ones.
func TestLimitsResponseShowsCurrentLimits(t *testing.T) {
	f := newFixture(t)
	f.submit(jobs.Job{Queue: "q"}, jobs.Job{Queue: "q"}, jobs.Job{Queue: "q"})
	const repeat = "/queues/q/limits?request_id=1"
	f.want(200, "PUT", repeat, `{"max_running":1}`)
	for _, body := range []string{`{"max_running":3}`, `{"max_rate":9}`, `{"max_running":3,"max_rate":9}`} {
		require.Equal(t, map[string]any{"max_running": 1.0, "max_rate": 0.0}, f.want(200, "PUT", repeat, body))
	}
	require.Len(t, f.lease(`{"queue":"q","count":3}`), 1)

	f.want(200, "PUT", "/queues/q/limits", `{"max_running":2}`)
	require.Equal(t, map[string]any{"max_running": 2.0, "max_rate": 0.0}, f.want(200, "PUT", repeat, `{"max_running":1}`))
	require.Len(t, f.lease(`{"queue":"q","count":3}`), 1)
}

func TestConcurrentChangesOfDifferentLimitsBothApply(t *testing.T) {
	f := newFixture(t)
	for i := 1.0; i <= 20; i++ {
		var wg sync.WaitGroup
		for _, field := range []string{"max_running", "max_rate"} {
			wg.Go(func() { f.send("PUT", "/queues/q/limits", fmt.Sprintf(`{%q:%v}`, field, i)) })
		}
		wg.Wait()
		require.Equal(t, map[string]any{"max_running": i, "max_rate": i}, f.want(200, "GET", "/queues/q/limits", ""))
	}
}
