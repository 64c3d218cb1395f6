package fdengine_test

import (
	"context"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/carry"
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/enginehook"
	"github.com/fdengine/fullduplex/internal/testrig/memnet"
	"github.com/fdengine/fullduplex/internal/testrig/scripted"
)

func failFastEcho(token string) *scripted.Cmd {
	return &scripted.Cmd{Token: token, Traits: fdengine.Spec{FailFast: true}}
}

// pingFor pings the server, and gives up after d.
func (r *rig) pingFor(d time.Duration) error {
	ctx, cancel := context.WithTimeout(bg, d)
	defer cancel()
	return r.Ping(ctx)
}

// A FailFast command that is rejected during an outage causes one dial, not a series.
func TestFailFastProbesOnce(t *testing.T) {
	bubble(t, setup{NoStart: true}, func(t *testing.T, r *rig) {
		for dials := 1; dials <= 3; dials++ {
			failsAs(t, r.Do(bg, failFastEcho("a")), carry.NotSent, fdengine.ErrUnavailable)
			pass(time.Minute)
			require.Equal(t, dials, r.net.Dials())
		}
	})
}

// MaxOutage limits the wait for a Leaser that knows nothing of it.
func TestMaxOutageBoundsASilentLeaser(t *testing.T) {
	bubble(t, setup{OnDial: silentDial, Engine: fdengine.Options{MaxOutage: time.Second}}, func(t *testing.T, r *rig) {
		synctest.Wait()
		d := took(func() { failsAs(t, r.Ping(bg), carry.NotSent, fdengine.ErrUnavailable, context.DeadlineExceeded) })
		require.InDelta(t, time.Second, d, float64(6*ms))
	})
}

// A call that finds the engine idle gets a whole attempt, although an earlier outage is about to expire.
func TestCallAfterIdleGetsAWholeAttempt(t *testing.T) {
	dial := func(n int, _, _ *memnet.Conn) error {
		if n == 1 {
			return syscall.ECONNREFUSED
		}
		time.Sleep(500 * ms)
		return nil
	}

	bubble(t, setup{OnDial: dial, Engine: fdengine.Options{MaxOutage: time.Second}}, func(t *testing.T, r *rig) {
		failsAs(t, r.Do(bg, failFastEcho("a")), carry.NotSent, fdengine.ErrUnavailable)
		pass(900 * ms)
		require.NoError(t, r.Ping(bg))
	})
}

// An engine tells its client for how long it has needed a connection: over all attempts, and not while
// it was idle or connected.
func TestDialingTimeCoversTheCurrentNeed(t *testing.T) {
	bubble(t, setup{NoStart: true, Engine: fdengine.Options{MaxOutage: -1}}, func(t *testing.T, r *rig) {
		dialing := func() time.Duration { return enginehook.BlockedOf(r.Engine).Dialing }
		require.Error(t, r.pingFor(time.Second))
		require.Equal(t, time.Second, dialing())

		pass(time.Minute)
		require.Zero(t, dialing())

		result := r.later(bg, scripted.ReplayEcho("a"))
		pass(2 * time.Second)
		require.Equal(t, 2*time.Second, dialing())

		r.listen()
		require.NoError(t, <-result)
		require.Zero(t, dialing())

		r.together(func() {
			result = r.later(bg, scripted.ReplayEcho("b"))
			pass(time.Second)
			r.server.CloseConns() // the next handshake waits for the server
			pass(time.Second)
			require.Equal(t, time.Second, dialing())
		})
		require.NoError(t, <-result)
	})
}
