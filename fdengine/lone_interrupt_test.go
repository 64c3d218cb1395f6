package fdengine_test

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/carry"
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/scripted"
)

func slowEcho() setup {
	return setup{Server: script{"slow": always(scripted.Delay(50 * ms))}.options()}
}

func contextFor(t *testing.T, d time.Duration) context.Context {
	ctx, cancel := context.WithTimeout(bg, d)
	t.Cleanup(cancel)
	return ctx
}

func TestLoneWaitEndsOnTime(t *testing.T) {
	for _, how := range []string{"Timeout", "Close", "Shutdown"} {
		t.Run(how, func(t *testing.T) {
			forEachSocket(t, slowEcho(), func(t *testing.T, r *loneRig) {
				c, want := own(scripted.Echo("slow")), fdengine.ErrClosed
				switch how {
				case "Timeout":
					c.Traits.Timeout, want = ms, fdengine.ErrTimeout
				case "Close":
					time.AfterFunc(ms, func() { _ = r.Close() })
				case "Shutdown":
					r.beforeClose.Store(new(func() { time.Sleep(time.Second) }))
					r.afterWrite.Store(new(func() { go r.Shutdown(contextFor(t, ms)) }))
				}
				within(t, ms+time.Microsecond, func() { failsAs(t, r.doAlone(bg, c), carry.MaybeExecuted, want) })
			})
		})
	}
}

func TestCancelKeepsTheStreak(t *testing.T) {
	forEachSocket(t, slowEcho(), func(t *testing.T, r *loneRig) {
		for range 10 {
			failsAs(t, r.doAlone(contextFor(t, ms), own(scripted.Echo("slow"))), carry.MaybeExecuted)
			pass(60 * ms)
		}
	})
}

func TestInterruptSparesTheWritersWrite(t *testing.T) {
	for _, size := range []int{10, 1000} {
		interruptBesideAWrite(t, size)
	}
}

func interruptBesideAWrite(t *testing.T, size int) {
	forEachSocket(t, slowEcho(), func(t *testing.T, r *loneRig) {
		// An earlier caller was ready to have its write interrupted, and then left it to the writer.
		pass(ms)
		r.beforePeek.Store(new(func() { submitAll(t, r, &outcomes{}, scripted.Echo("joins")) }))
		require.NoError(t, r.Do(contextFor(t, time.Hour), ownOfSize("earlier", 1000)))
		r.sendAlone(12)

		other, o := ownOfSize("other", 1000).Cmd, &outcomes{}
		r.beforeRead.Store(new(func() {
			synctest.Wait()
			r.conn(0).Out().SetBuffer(100)
			r.conn(0).Out().Freeze()
			require.NoError(t, r.Submit(bg, other, o))
		}))
		failsAs(t, r.doAlone(contextFor(t, ms), ownOfSize("slow", size)), carry.MaybeExecuted)
		pass(100 * ms)
		r.conn(0).Out().Thaw()
		synctest.Wait()
		ok(t, o, other)
		require.Equal(t, 1, r.server.Conns())
	})
}

func TestInterruptSparesATLSWrite(t *testing.T) {
	loneBubble(t, setup{}, false, func(t *testing.T, r *loneRig) {
		r.conn(0).Out().SetBuffer(100)
		r.conn(0).Out().Freeze()
		time.AfterFunc(50*ms, r.conn(0).Out().Thaw)
		_ = r.doAlone(contextFor(t, ms), ownOfSize("c", 1000))
		r.sendAlone(1)
		require.Equal(t, 1, r.server.Executions("c"))
		require.Equal(t, 1, r.server.Conns())
	})
}

func TestLateInterruptSparesTheNextReader(t *testing.T) {
	forEachSocket(t, slowEcho(), func(t *testing.T, r *loneRig) {
		ctx, cancel := context.WithCancel(bg)
		defer cancel()
		c := own(scripted.Echo("c"))
		c.OnDecode = func(fdengine.Reply) { cancel(); synctest.Wait() }
		r.beforeInterrupt.Store(new(func() { time.Sleep(5 * ms) }))
		require.NoError(t, r.doAlone(ctx, c))
		require.NoError(t, r.Do(bg, scripted.Echo("slow")))
		require.Equal(t, 1, r.server.Conns())
	})
}

// pooledContext has a Done channel of its own, and must not be used once its call has returned.
type pooledContext struct {
	context.Context
	done     chan struct{}
	released atomic.Bool
	lateUses atomic.Int32
}

func (c *pooledContext) Done() <-chan struct{} {
	if c.released.Load() {
		c.lateUses.Add(1)
	}
	return c.done
}

func (c *pooledContext) Value(any) any {
	if c.released.Load() {
		c.lateUses.Add(1)
	}
	return nil
}

func TestLoneCallerLetsGoOfACustomContext(t *testing.T) {
	forEachSocket(t, slowEcho(), func(t *testing.T, r *loneRig) {
		for range 50 {
			ctx := &pooledContext{Context: bg, done: make(chan struct{})}
			r.afterWrite.Store(new(synctest.Wait)) // the reply is ready, so the caller need not yield
			require.NoError(t, r.doAlone(ctx, own(scripted.Echo("c"))))
			ctx.released.Store(true)
			close(ctx.done)
			synctest.Wait()
			require.Zero(t, ctx.lateUses.Load())
		}
		ctx := &pooledContext{Context: bg, done: make(chan struct{})}
		time.AfterFunc(ms, func() { close(ctx.done) }) // its Err stays nil
		within(t, 2*ms, func() { failsAs(t, r.doAlone(ctx, own(scripted.Echo("slow"))), carry.MaybeExecuted) })
		require.Zero(t, r.Stats().Panics)
	})
}

type panicsInValue struct{ context.Context }

func (panicsInValue) Value(any) any { panic("bug") }

func TestPanicInAWatchedContextIsContained(t *testing.T) {
	forEachSocket(t, slowEcho(), func(t *testing.T, r *loneRig) {
		require.NoError(t, r.doAlone(panicsInValue{contextFor(t, ms)}, own(scripted.Echo("c"))))
		failsAs(t, r.doAlone(panicsInValue{contextFor(t, ms)}, own(scripted.Echo("slow"))), carry.MaybeExecuted, context.DeadlineExceeded)
		r.sendAlone(1)
		require.Positive(t, r.Stats().Panics)
	})
}

// A context that ends after its call has returned interrupts nobody, even if the writer finished the call.
func TestCancelAfterALoneCallSparesTheConnection(t *testing.T) {
	for _, blocked := range []time.Duration{0, 50 * ms} {
		loneBubble(t, setup{}, true, func(t *testing.T, r *loneRig) {
			r.conn(0).Out().SetBuffer(100)
			r.conn(0).Out().Freeze()
			time.AfterFunc(blocked, r.conn(0).Out().Thaw)
			ctx, cancel := context.WithCancel(bg)
			defer cancel()
			require.NoError(t, r.doAlone(ctx, ownOfSize("c", 1000)))

			require.NoError(t, r.Ping(bg)) // the reader reads again
			synctest.Wait()
			cancel()
			require.Zero(t, r.Stats().Cuts)
		})
	}
}
