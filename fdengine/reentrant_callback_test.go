package fdengine_test

import (
	"context"
	"os"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/carry"
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/scripted"
)

// A decoder's call fails after about 100 ms, wherever it waits, and even if the engine has no other timer.
func TestCallFromADecoderFailsSoon(t *testing.T) {
	quiet := fdengine.Options{ReadTimeout: -1, PingEvery: -1, MaxOutage: -1}
	for name, c := range map[string]struct {
		size, windowBytes, queueBytes int
		fate                          carry.Fate
	}{
		"queued":           {size: 40, fate: carry.NotSent},
		"in flight":        {size: 40 << 10, fate: carry.MaybeExecuted},
		"waiting for room": {size: 40, windowBytes: 1, queueBytes: 1, fate: carry.NotSent},
	} {
		quiet.WindowBytes = c.windowBytes
		quiet.QueueBytes = c.queueBytes
		bubble(t, setup{Engine: quiet}, func(t *testing.T, r *rig) {
			for range 2 {
				require.NoError(t, r.Ping(bg))
				pass(time.Second)

				var inner error
				outer := &scripted.Cmd{Token: "outer", OnDecode: func(fdengine.Reply) { inner = r.Do(bg, requestOfSize("inner", c.size)) }}
				within(t, 250*ms, func() { assert.NoError(t, r.Do(bg, outer), name) })
				failsAs(t, inner, c.fate, fdengine.ErrReentrant)
				require.NoError(t, r.Flush(bg))
			}
		})
	}
}

// OnPush may submit a command, because it does not wait for the reply.
func TestOnPushMaySubmit(t *testing.T) {
	var engine *fdengine.Engine
	done := &outcomes{}
	cmd := scripted.Echo("c")
	onPush := func([]byte) { assert.NoError(t, engine.Submit(bg, cmd, done)) }
	bubble(t, setup{Engine: fdengine.Options{OnPush: onPush}}, func(t *testing.T, r *rig) {
		engine = r.Engine
		require.NoError(t, r.Ping(bg))
		r.server.Conn(0).Push(scripted.PushFrame("news"))
		pass(time.Second)
		ok(t, done, cmd)
	})
}

// Calls wait behind a blocked reader for three times ReadTimeout, at least 1 s, or 15 s if there is none.
// Their failure is a gap in their stream.
func TestLimitOfABlockedReader(t *testing.T) {
	for timeout, limit := range map[time.Duration]time.Duration{2 * time.Second: 6 * time.Second, 100 * ms: time.Second, -1: 15 * time.Second} {
		bubble(t, setup{Engine: fdengine.Options{ReadTimeout: timeout}}, func(t *testing.T, r *rig) {
			require.NoError(t, r.Ping(bg))
			pass(time.Second)
			blocker := r.later(bg, &scripted.Cmd{Token: "blocks", OnDecode: func(fdengine.Reply) { time.Sleep(time.Minute) }})
			synctest.Wait()

			s := r.Stream()
			waited := took(func() { failsAs(t, s.Do(bg, requestOfSize("c", 40<<10)), carry.MaybeExecuted, os.ErrDeadlineExceeded) })
			require.GreaterOrEqual(t, waited, limit)
			require.LessOrEqual(t, waited, limit+210*ms)
			require.ErrorIs(t, s.Flush(bg), fdengine.ErrStreamBroken)
			require.NoError(t, <-blocker)
		})
	}
}

// A completion may wait for another engine, and may wait for room in its own while that does not depend on
// the completion. Neither wait leaves a trace that fails a later call.
func TestCompletionMayWaitWithoutADeadlock(t *testing.T) {
	small := setup{Server: script{"slow": always(scripted.Delay(time.Second))}.options(), Engine: fdengine.Options{Window: 1, Queue: 1}}
	twoEngines(t, small, small, func(t *testing.T, p *pair) {
		inCompletion := func(r *rig, f func() error) {
			t.Helper()
			result := make(chan error, 1)
			submitAll(t, r, callback{func() { result <- f() }}, scripted.Echo("c"))
			require.NoError(t, <-result)
			pass(time.Minute)
		}

		inCompletion(p.a, func() error {
			for _, err := range fdengine.SubmitAll(bg, p.b, slices.Values(replayBatch(1))) {
				assert.NoError(t, err)
			}
			return p.a.Submit(bg, scripted.Echo("after SubmitAll"), &outcomes{})
		})

		inCompletion(p.a, func() error {
			for range 2 {
				go p.a.Do(bg, &scripted.Cmd{Token: "slow", OnDecode: func(fdengine.Reply) { time.Sleep(time.Second) }})
			}
			time.Sleep(ms)
			return p.a.Submit(bg, scripted.Echo("waits for room"), &outcomes{})
		})

		for _, both := range [][2]*rig{{p.a, p.b}, {p.b, p.a}} {
			submitAll(t, both[1], callback{func() { time.Sleep(time.Second) }}, scripted.Echo("causes a backlog"))
			inCompletion(both[0], func() error { return flood(both[1]) })
		}
	})
}

// While one completion is inside SubmitAll, other goroutines can still submit to its engine.
func TestSubmitAllInACompletionSparesOtherCallers(t *testing.T) {
	slowGate := func(context.Context, fdengine.Command) error { time.Sleep(time.Second); return nil }
	twoEngines(t, setup{}, setup{Engine: fdengine.Options{Gate: slowGate}}, func(t *testing.T, p *pair) {
		submitAll(t, p.a, callback{func() {
			for range fdengine.SubmitAll(bg, p.b, slices.Values(replayBatch(1))) {
			}
		}}, scripted.Echo("c"))

		pass(ms)
		require.NoError(t, p.a.Ping(bg))
		pass(time.Minute)
	})
}

func TestDecoderCannotWaitForAStreamOrAShutdown(t *testing.T) {
	bubble(t, setup{}, func(t *testing.T, r *rig) {
		s := r.Stream()
		var flushErr, shutdownErr error
		cmd := &scripted.Cmd{Token: "c", OnDecode: func(fdengine.Reply) {
			flushErr = s.Flush(bg)
			_, shutdownErr = r.Shutdown(bg)
		}}

		within(t, time.Second, func() { assert.NoError(t, s.Do(bg, cmd)) })
		require.ErrorIs(t, flushErr, fdengine.ErrReentrant)
		require.ErrorIs(t, shutdownErr, fdengine.ErrReentrant)
	})
}
