package fdengine_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/carry"
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/memnet"
	"github.com/fdengine/fullduplex/internal/testrig/scripted"
)

// A caller that waits for room gets it as soon as the commands of a lost connection have failed.
func TestLostCommandFreesItsRoomAtOnce(t *testing.T) {
	s := script{"a": always(scripted.DropAfter())}
	bubble(t, setup{Server: s.options(), Engine: fdengine.Options{WindowBytes: 100, QueueBytes: 100}}, func(t *testing.T, r *rig) {
		require.NoError(t, r.Ping(bg))
		errs := make([]error, 2)
		require.Zero(t, took(func() { _ = r.DoBatch(bg, []fdengine.Command{paddedEcho("a", 150), paddedEcho("b", 150)}, errs) }))
		require.NoError(t, errs[1])
	})
}

// Connections that fail before the first byte of a command are an outage, with its backoff and its limit.
func TestConnsThatTakeNoByteAreAnOutage(t *testing.T) {
	const mostDials = 50
	dial := func(n int, c, _ *memnet.Conn) error {
		if n < mostDials {
			c.In().CutAt(int64(handshakeReply), memnet.Cut{})
		}
		return nil
	}

	bubble(t, setup{OnDial: dial, Engine: fdengine.Options{MaxOutage: time.Second}}, func(t *testing.T, r *rig) {
		failsAs(t, r.Do(bg, scripted.Echo("a")), carry.NotSent, fdengine.ErrUnavailable)
		require.Less(t, r.net.Dials(), mostDials)
	})
}

// A command whose time is up when its connection fails reports the timeout, even if the timer is late.
func TestExpiredCommandOfTheTailTimesOut(t *testing.T) {
	s := script{"a": always(scripted.Action{Delay: 13 * ms, DropAfter: true})}
	bubble(t, setup{Server: s.options()}, func(t *testing.T, r *rig) {
		a := &scripted.Cmd{Token: "a", Traits: fdengine.Spec{Class: carry.Replay, Timeout: 10 * ms}}
		b := &scripted.Cmd{Token: "b", Traits: fdengine.Spec{Class: carry.Replay, Timeout: 11 * ms}}

		errs := make([]error, 2)
		_ = r.DoBatch(bg, []fdengine.Command{a, b}, errs)
		failsAs(t, errs[1], carry.MaybeExecuted, fdengine.ErrTimeout, context.DeadlineExceeded)
	})
}

// Slow start outlasts a connection that fails before any command is written to it.
func TestSlowStartOutlastsAnUnusedConn(t *testing.T) {
	dial := func(n int, c, _ *memnet.Conn) error {
		if n == 2 {
			c.In().CutAt(int64(handshakeReply), memnet.Cut{})
		}
		return nil
	}

	seen := new(events)
	s := script{"a": first(1, scripted.DropAfter())}
	bubble(t, setup{Server: s.options(), OnDial: dial, Engine: fdengine.Options{Observer: seen}}, func(t *testing.T, r *rig) {
		require.NoError(t, r.DoBatch(bg, replayEchoes("a b c"), nil))
		synctest.Wait()

		writes := seen.of(fdengine.EventWrote)
		require.Equal(t, 2, writes[len(writes)-1].Commands)
	})
}

// A NoRetry command that may have run fails for that reason, even on the last attempt of its budget.
func TestLostNoRetryCommandIsNoPoison(t *testing.T) {
	dial := func(n int, c, _ *memnet.Conn) error {
		if n == 1 {
			c.Out().CutAt(14+5, memnet.Cut{}) // behind the handshake
		}
		return nil
	}

	s := script{"a": always(scripted.DropAfter())}
	bubble(t, setup{Server: s.options(), OnDial: dial, Engine: fdengine.Options{Budget: 1}}, func(t *testing.T, r *rig) {
		err := r.Do(bg, scripted.Echo("a"))
		failsAs(t, err, carry.MaybeExecuted)
		require.NotErrorIs(t, err, fdengine.ErrBudget)
	})
}
