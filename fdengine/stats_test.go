package fdengine_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/scripted"
)

func TestStatsReportLatencyAddrAndLastError(t *testing.T) {
	bubble(t, setup{}, func(t *testing.T, r *rig) {
		require.NoError(t, r.Ping(bg))
		s := r.Stats()
		require.NotEmpty(t, s.Addr)
		require.Empty(t, s.LastError)
		r.server.FreezeExec(true)
		o := new(outcomes)
		for _, token := range []string{"a", "b"} {
			require.NoError(t, r.Submit(bg, scripted.Echo(token), o))
		}
		pass(time.Second)
		r.server.FreezeExec(false)
		took := r.Stats().InFlightNanos - s.InFlightNanos
		require.InDelta(t, 2*time.Second, took, float64(time.Millisecond), "two commands, a second each")
		pass(time.Minute)
		require.Equal(t, s.InFlightNanos+took, r.Stats().InFlightNanos, "nothing was in flight")
		require.Equal(t, time.Minute+time.Second, r.Stats().SessionAge)
		require.Zero(t, r.Stats().OldestAge)
		r.server.CloseConns()
		synctest.Wait()
		pass(time.Minute)
		s = r.Stats()
		require.Empty(t, s.Addr)
		require.Contains(t, s.LastError, "EOF")
		require.InDelta(t, time.Minute, s.LastErrorAge, float64(time.Millisecond))
	})
}
