package fdengine_test

import (
	"context"
	"fmt"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/carry"
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/memnet"
	"github.com/fdengine/fullduplex/internal/testrig/scripted"
)

func TestReplaySkipsCanceledCommand(t *testing.T) {
	s := script{"head": first(1, scripted.DropAfter())}
	bubble(t, setup{Server: s.options()}, func(t *testing.T, r *rig) {
		require.NoError(t, r.Ping(bg))
		r.server.FreezeExec(true)
		ctx, cancel := context.WithCancel(bg)
		head := r.later(bg, scripted.ReplayEcho("head"))
		synctest.Wait()
		ghost := r.later(ctx, scripted.ReplayEcho("ghost"))
		synctest.Wait()
		behind := r.later(bg, scripted.ReplayEcho("behind"))
		synctest.Wait()
		cancel()
		failsAs(t, <-ghost, carry.MaybeExecuted, context.Canceled)
		r.server.FreezeExec(false)
		require.NoError(t, <-head)
		require.NoError(t, <-behind)
		require.Equal(t, []string{"head", "behind"}, r.server.ConnTokens(1))
	})
}

func TestReplaySkipsNoRetryAndSpentBudget(t *testing.T) {
	s := script{"head": first(1, scripted.DropAfter())}
	bubble(t, setup{Server: s.options()}, func(t *testing.T, r *rig) {
		o := &outcomes{}
		head := scripted.ReplayEcho("head")
		a := scripted.Echo("a")
		b := scripted.ReplayEcho("b")
		c := scripted.ReplayEcho("c")
		d := scripted.Echo("d")
		b.Traits.Budget = -1
		r.together(func() { submitAll(t, r, o, head, a, b, c, d) })
		pass(2 * time.Second)
		ok(t, o, head, c)
		failed(t, o, a, carry.MaybeExecuted, fdengine.ErrMaybeExecuted)
		failed(t, o, b, carry.MaybeExecuted, fdengine.ErrBudget)
		failed(t, o, d, carry.MaybeExecuted)
		require.Equal(t, []string{"head", "c"}, r.server.ConnTokens(1))
		require.Equal(t, 2, c.Sends)
		require.True(t, c.Maybe)
		require.Equal(t, uint64(2), r.Stats().Replays)
		require.Equal(t, 1, r.leaser.Counts().Removes)
	})
}

func TestReplayResendsUnansweredInOrder(t *testing.T) {
	s := script{"c10": first(1, scripted.DropBefore())}
	bubble(t, setup{Server: s.options()}, func(t *testing.T, r *rig) {
		o := &outcomes{}
		cs := echoes("c", 50, carry.Replay)
		r.together(func() { submitAll(t, r, o, cs...) })
		pass(2 * time.Second)
		ok(t, o, cs...)
		require.Equal(t, tokens(cs)[10:], r.server.ConnTokens(1))
		for _, c := range cs[:10] {
			require.Equal(t, 1, c.Sends)
		}
	})
}

func TestPartlyWrittenCommandIsRetried(t *testing.T) {
	for _, short := range []int64{1, 2, 20} {
		t.Run(fmt.Sprint(short), func(t *testing.T) {
			c := scripted.Echo("token")
			enc, _ := (&scripted.Cmd{Token: "token"}).AppendRequest(nil)
			bubble(t, setup{}, func(t *testing.T, r *rig) {
				require.NoError(t, r.Ping(bg))
				r.conn(0).Out().CutAfter(int64(len(enc))-short, memnet.Cut{})
				require.NoError(t, r.Do(bg, c), "NoRetry, and sent again: it was never sent")
				require.Equal(t, 1, c.Sends)
				require.False(t, c.Maybe)
				require.Equal(t, 1, r.server.Executions("token"))
			})
		})
	}
	t.Run("fully written", func(t *testing.T) {
		c := scripted.Echo("token")
		enc, _ := (&scripted.Cmd{Token: "token"}).AppendRequest(nil)
		bubble(t, setup{}, func(t *testing.T, r *rig) {
			require.NoError(t, r.Ping(bg))
			r.conn(0).Out().CutAfter(int64(len(enc)), memnet.Cut{})
			failsAs(t, r.Do(bg, c), carry.MaybeExecuted, fdengine.ErrMaybeExecuted)
			pass(time.Second)
			require.LessOrEqual(t, r.server.Executions("token"), 1)
		})
	})
	t.Run("inexact write count", func(t *testing.T) {
		c := scripted.Echo("token")
		bubble(t, setup{OnDial: func(_ int, c, _ *memnet.Conn) error { c.SetExactWrite(false); return nil }}, func(t *testing.T, r *rig) {
			require.NoError(t, r.Ping(bg))
			r.conn(0).Out().CutAfter(3, memnet.Cut{})
			failsAs(t, r.Do(bg, c), carry.MaybeExecuted, fdengine.ErrMaybeExecuted)
			pass(time.Second)
			require.Zero(t, r.server.Executions("token"))
		})
	})
}

func TestResetRetriesOnlyUnwrittenCommands(t *testing.T) {
	bubble(t, setup{}, func(t *testing.T, r *rig) {
		require.NoError(t, r.Ping(bg))
		r.server.FreezeReads(true)
		r.conn(0).Out().SetBuffer(700 << 10)
		o := &outcomes{}
		var cs []*scripted.Cmd
		for _, tok := range []string{"A", "B", "C", "D"} {
			cs = append(cs, &scripted.Cmd{Token: tok, Args: []string{strings.Repeat(tok, 256<<10)}})
		}
		submitAll(t, r, o, cs...)
		synctest.Wait()
		require.NoError(t, r.conn(0).Reset())
		r.server.FreezeReads(false)
		pass(2 * time.Second)
		for _, c := range cs[:2] {
			failed(t, o, c, carry.MaybeExecuted, fdengine.ErrMaybeExecuted)
		}
		ok(t, o, cs[2:]...)
		require.Equal(t, []string{"C", "D"}, r.server.ConnTokens(1))
		require.NoError(t, r.Do(bg, scripted.Echo("e")))
	})
}

func TestEngineSurvivesTransportError(t *testing.T) {
	s := script{"n": always(scripted.Action{DropAfter: true, Reset: true})}
	bubble(t, setup{Server: s.options()}, func(t *testing.T, r *rig) {
		err := r.Do(bg, scripted.Echo("n"))
		failsAs(t, err, carry.MaybeExecuted, syscall.ECONNRESET)
		require.NoError(t, r.Do(bg, scripted.Echo("next")))
		require.Equal(t, "running", r.Stats().State)
		require.NoError(t, r.Close())
		require.Equal(t, "closed", r.Stats().State)
		r.server.CloseConns()
		pass(time.Second)
		require.Equal(t, "closed", r.Stats().State, "nothing leads out of closed")
	})
}

// If the connection fails while the reader is in a decoder, the engine must not settle, retry or
// dial until the decoder returns.
func TestCutWaitsForBlockedReader(t *testing.T) {
	bubble(t, setup{}, func(t *testing.T, r *rig) {
		in, free := make(chan struct{}), make(chan struct{})
		o := &outcomes{}
		a := scripted.Echo("a")
		b := scripted.ReplayEcho("b")
		c := scripted.ReplayEcho("c")
		a.OnDecode = func(fdengine.Reply) { close(in); <-free }
		r.together(func() { submitAll(t, r, o, a, b) })
		<-in
		r.server.CloseConns()
		synctest.Wait()
		submitAll(t, r, o, c) // writing c detects the closed connection
		pass(3 * time.Second)
		require.Equal(t, uint64(1), r.Stats().Sessions)
		require.Equal(t, 1, r.leaser.Counts().Leases)
		require.Zero(t, o.count())
		close(free)
		pass(3 * time.Second)
		ok(t, o, a, b, c)
		require.Equal(t, uint64(2), r.Stats().Sessions)
		require.Equal(t, 1, r.server.Executions("a"))
	})
}

// A failure after a long idle period starts a new outage. The time since the previous failure must
// not count against MaxOutage.
func TestOutageRestartsAfterLongIdle(t *testing.T) {
	s := script{"a": always(scripted.DropAfter()), "b": first(1, scripted.DropBefore())}
	bubble(t, setup{Server: s.options()}, func(t *testing.T, r *rig) {
		failsAs(t, r.Do(bg, scripted.Echo("a")), carry.MaybeExecuted)
		pass(8 * time.Hour)
		require.NoError(t, r.Do(bg, scripted.ReplayEcho("b")))
	})
}
