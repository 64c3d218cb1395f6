package fdengine_test

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/carry"
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/attempt"
	"github.com/fdengine/fullduplex/internal/enginehook"
	"github.com/fdengine/fullduplex/internal/goroutine"
	"github.com/fdengine/fullduplex/internal/testrig/scripted"
)

// vouchedFor is an attempt.Own.
type vouchedFor struct{ *scripted.Cmd }

func (c vouchedFor) OwnCommand(attempt.Internal) fdengine.Command { return c.Cmd }

// A caller uses the connection only for commands of this module's clients, and only if it waits for
// their replies anyway.
func TestWhichCallsUseTheConnectionThemselves(t *testing.T) {
	ours := func() fdengine.Command { return own(scripted.Echo("c")) }
	do := func(ctx context.Context, cmd fdengine.Command) func(*rig) error {
		return func(r *rig) error { return r.Do(ctx, cmd) }
	}
	pipeline := func(p attempt.Pipeline, cmds ...fdengine.Command) func(*rig) error {
		p.Context = bg
		return func(r *rig) error { return r.DoBatch(&p, cmds, make([]error, len(cmds))) }
	}
	started := attempt.State{Accepted: func() {}}
	redirected := attempt.State{Prefix: asking}

	for name, c := range map[string]struct {
		call  func(*rig) error
		alone uint64
	}{
		"Encoder":    {do(bg, ours()), 1},
		"Own":        {do(bg, vouchedFor{scripted.Echo("c")}), 1},
		"continued":  {do(continued(attempt.State{}), ours()), 1},
		"started":    {do(continued(started), ours()), 0},
		"redirected": {do(continued(redirected), ours()), 0},
		"Stream":     {func(r *rig) error { return r.Stream().Do(bg, ours()) }, 0},
		"DoBatch":    {func(r *rig) error { return r.DoBatch(bg, replayBatch(2), nil) }, 0},
		"encoded": {func(r *rig) error {
			return errors.Join(sendEncoded(r, preEncode(echoes("c", 5, carry.NoRetry), false))...)
		}, 5},
		"pipeline":                 {pipeline(attempt.Pipeline{}, ours(), ours()), 2},
		"pipeline with the user's": {pipeline(attempt.Pipeline{}, ours(), scripted.Echo("c")), 0},
		"started pipeline":         {pipeline(attempt.Pipeline{State: started}, ours(), ours()), 0},
		"redirected pipeline":      {pipeline(attempt.Pipeline{State: redirected}, ours(), ours()), 0},
		"resent pipeline":          {pipeline(attempt.Pipeline{Resend: true, Each: []attempt.State{redirected}}, ours()), 0},
	} {
		t.Run(name, func(t *testing.T) {
			loneBubble(t, setup{}, true, func(t *testing.T, r *loneRig) {
				before := enginehook.LoneCalls(r.Engine)
				require.NoError(t, c.call(r.rig))
				require.Equal(t, c.alone, enginehook.LoneCalls(r.Engine)-before)
			})
		})
	}
}

// cancelsWhenEncoded is a command that ends its own context while the engine encodes it.
type cancelsWhenEncoded struct {
	*scripted.Cmd
	cancel context.CancelFunc
}

func (c cancelsWhenEncoded) AppendRequest(dst []byte) ([]byte, error) {
	c.cancel()
	return c.Cmd.AppendRequest(dst)
}

func (c cancelsWhenEncoded) OwnCommand(attempt.Internal) fdengine.Command { return c }

// A caller whose context has ended by the time that its command is encoded does not write it.
func TestLoneCallerDoesNotSendAfterACancelInItsEncoder(t *testing.T) {
	for name, call := range map[string]func(*loneRig, context.Context, fdengine.Command) error{
		"Do": (*loneRig).Do,
		"DoBatch": func(r *loneRig, ctx context.Context, cmd fdengine.Command) error {
			return r.DoBatch(ctx, []fdengine.Command{cmd}, nil)
		},
		"pipeline": func(r *loneRig, ctx context.Context, cmd fdengine.Command) error {
			return r.DoBatch(&attempt.Pipeline{Context: ctx}, []fdengine.Command{cmd}, make([]error, 1))
		},
	} {
		loneBubble(t, setup{Engine: fdengine.Options{AllowCallerIO: true}}, true, func(t *testing.T, r *loneRig) {
			ctx, cancel := context.WithCancel(bg)
			defer cancel()
			r.beforePeek.Store(new(func() { time.Sleep(ms) })) // delays the writer until the call has returned

			failsAs(t, call(r, ctx, cancelsWhenEncoded{scripted.Echo("c"), cancel}), carry.NotSent, context.Canceled)
			pass(time.Second)
			require.Zero(t, r.server.Executions("c"), name)
		})
	}
}

// Close ends a lone caller's wait at once, even if closing the connection blocks.
func TestLoneCallerDoesNotWaitForABlockedClose(t *testing.T) {
	forEachSocket(t, slowEcho(), func(t *testing.T, r *loneRig) {
		var block func()
		block = func() {
			r.beforeClose.Store(&block)
			time.Sleep(time.Second)
		}
		r.beforeClose.Store(&block)

		r.afterWrite.Store(new(func() { go r.Shutdown(contextFor(t, ms)) }))
		within(t, ms+time.Microsecond, func() {
			failsAs(t, r.doAlone(bg, own(scripted.Echo("slow"))), carry.MaybeExecuted, fdengine.ErrClosed)
		})
		pass(5 * time.Second)
		r.beforeClose.Store(nil)
	})
}

// A caller uses the connection for up to 20 ms, and for at least half of that, whatever came before.
func TestLimitOfALoan(t *testing.T) {
	forEachSocket(t, setup{}, func(t *testing.T, r *loneRig) {
		for _, pause := range []time.Duration{0, 5 * ms, 15 * ms, 50 * ms} {
			for delay, byCaller := range map[time.Duration]bool{10*ms - 1: true, 20*ms + 1: false} {
				synctest.Wait() // the reader may still be counting the last reply
				r.PretendLoneStreak()
				r.conn(0).In().Delay(0)
				r.sendAlone(2)
				pass(pause)

				r.conn(0).In().Delay(delay)
				c := own(scripted.Echo("c"))
				require.NoError(t, r.doAlone(bg, c))
				require.Equal(t, byCaller, c.decodedOn == goroutine.ID(), "a reply after %v, and a pause of %v", delay, pause)
			}
		}
	})
}

// A cancel ends a lone caller's blocked write at once, also without a deadline.
func TestCancelEndsALoneWrite(t *testing.T) {
	loneBubble(t, setup{}, true, func(t *testing.T, r *loneRig) {
		r.conn(0).Out().SetBuffer(512)
		r.conn(0).Out().Freeze()
		ctx, cancel := context.WithCancel(bg)
		time.AfterFunc(ms, cancel)
		within(t, ms+time.Microsecond, func() {
			failsAs(t, r.doAlone(ctx, own(requestOfSize("c", 513))), carry.MaybeExecuted, context.Canceled)
		})

		r.conn(0).Out().Thaw()
		r.sendAlone(1)
		require.Equal(t, 1, r.server.Executions("c"))
	})
}

// A caller whose command is rejected does not take the connection from a command that is queued.
func TestRejectedCallerIsNotLentTheConnection(t *testing.T) {
	loneBubble(t, setup{}, true, func(t *testing.T, r *loneRig) {
		r.leased.Load().NotAtomic = errNotAtomic
		rejected := vouchedFor{&scripted.Cmd{Token: "atomic", Traits: fdengine.Spec{Atomic: true}}}
		for range 10 { // the writer may be faster than the second call
			r.restAfterReader(func() {})
			done := &outcomes{}
			queued := scripted.Echo("queued")
			submitErr := r.Submit(bg, queued, done)
			doErr := r.Do(bg, rejected)

			require.NoError(t, submitErr)
			require.ErrorIs(t, doErr, errNotAtomic)
			synctest.Wait()
			ok(t, done, queued)
		}
	})
}

// WriteTimeout applies again once the writer has removed a lone caller's deadline.
func TestWriteTimeoutAppliesAfterALoan(t *testing.T) {
	loneBubble(t, setup{Engine: fdengine.Options{WriteTimeout: time.Second, ReadTimeout: -1}}, true, func(t *testing.T, r *loneRig) {
		r.conn(0).Out().SetBuffer(100)
		r.conn(0).Out().Freeze()
		within(t, 3*time.Second, func() { assert.NoError(t, r.Do(bg, requestOfSize("c", 1000))) })
		require.Equal(t, 2, r.server.Conns())
	})
}
