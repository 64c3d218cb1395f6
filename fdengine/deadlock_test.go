package fdengine_test

import (
	"errors"
	"os"
	"runtime"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/carry"
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/goroutine"
	"github.com/fdengine/fullduplex/internal/testrig/scripted"
)

// flood submits up to 100 commands and returns the first error. With small limits, Submit must fail
// if no completion can run.
func flood(r *rig) (err error) {
	for i := 0; i < 100 && err == nil; i++ {
		err = r.Submit(bg, scripted.Echo("flood"), callback{func() {}})
	}
	return err
}

func TestReaderCallbackCannotWaitForEngine(t *testing.T) {
	for name, call := range map[string]func(*rig) error{
		"Do":      func(r *rig) error { return r.Do(bg, scripted.Echo("inner")) },
		"DoBatch": func(r *rig) error { return r.DoBatch(bg, commands(echoes("inner", 9, carry.Replay)), nil) },
		"Stream":  func(r *rig) error { return r.Stream().Do(bg, scripted.Echo("inner")) },
		"Flush":   func(r *rig) error { return r.Flush(bg) },
		"Submit":  flood,
	} {
		for _, hook := range []string{"OnPush", "DecodeReply"} {
			t.Run(name+" in "+hook, func(t *testing.T) {
				hooks := map[string]func(){"OnPush": func() {}, "DecodeReply": func() {}}
				s := script{"a": always(scripted.Action{PushBefore: scripted.PushFrame("x")})}
				o := fdengine.Options{Window: 2, Queue: 2, OnPush: func([]byte) { hooks["OnPush"]() }}
				bubble(t, setup{Server: s.options(), Engine: o}, func(t *testing.T, r *rig) {
					var err error
					var bystander <-chan error
					hooks[hook] = func() { bystander = r.later(bg, scripted.Echo("b")); err = call(r) }
					a := scripted.Echo("a")
					a.OnDecode = func(fdengine.Reply) { hooks["DecodeReply"]() }
					outer := r.later(bg, a)
					pass(time.Second)
					require.ErrorIs(t, err, fdengine.ErrReentrant)
					require.NoError(t, <-outer)
					require.NoError(t, <-bystander)
					require.Zero(t, r.server.Executions("inner"))
				})
			})
		}
	}
}

func TestCallsFailWhileReaderIsBlocked(t *testing.T) {
	for token, fate := range map[string]carry.Fate{"small": carry.NotSent, strings.Repeat("x", 40<<10): carry.MaybeExecuted} {
		bubble(t, setup{Engine: fdengine.Options{ReadTimeout: time.Second}}, func(t *testing.T, r *rig) {
			var err error
			a := scripted.Echo("a")
			a.OnDecode = func(fdengine.Reply) { err = <-r.later(bg, scripted.Echo(token)) }
			outer := r.later(bg, a)
			pass(4 * time.Second)
			failsAs(t, err, fate, os.ErrDeadlineExceeded)
			require.NoError(t, <-outer)
			require.NoError(t, r.Ping(bg))
		})
	}
}

func TestSlowDecodersFailNoCall(t *testing.T) {
	bubble(t, setup{Engine: fdengine.Options{ReadTimeout: time.Second}}, func(t *testing.T, r *rig) {
		cs := echoes("c", 30, carry.NoRetry)
		for _, c := range cs {
			c.OnDecode = func(fdengine.Reply) { time.Sleep(time.Second) }
		}
		r.together(func() { submitAll(t, r, &outcomes{}, cs...) })
		pass(5 * time.Second)
		require.NoError(t, r.Ping(bg))
	})
}

func TestCompletionCannotWaitForCompletions(t *testing.T) {
	for name, call := range map[string]func(*rig) error{
		"Submit":   flood,
		"Shutdown": func(r *rig) error { _, err := r.Shutdown(bg); return err },
		"Stream.Flush": func(r *rig) error {
			s := r.Stream()
			if err := s.Submit(bg, scripted.Echo("inner"), &outcomes{}); err != nil {
				return err
			}
			return s.Flush(bg)
		},
		"SubmitAll": func(r *rig) (err error) {
			for _, err = range fdengine.SubmitAll(bg, r, slices.Values(echoes("inner", 1, carry.Replay))) {
			}
			return err
		},
	} {
		t.Run(name, func(t *testing.T) {
			bubble(t, setup{Engine: fdengine.Options{Window: 1, Queue: 1}}, func(t *testing.T, r *rig) {
				var err error
				submitAll(t, r, callback{func() { err = call(r) }}, scripted.Echo("a"))
				pass(time.Second)
				require.ErrorIs(t, err, fdengine.ErrReentrant)
			})
		})
	}
}

func TestObserverCannotWaitForCompletions(t *testing.T) {
	observer := &events{}
	bubble(t, setup{Engine: fdengine.Options{Window: 1, Queue: 1, Observer: observer}}, func(t *testing.T, r *rig) {
		var err error
		observer.then = func(ev fdengine.Event) {
			if ev.Kind == fdengine.EventSessionStart {
				err = flood(r)
			}
		}
		require.NoError(t, r.Ping(bg))
		pass(time.Second)
		failsAs(t, err, carry.NotSent, fdengine.ErrReentrant, fdengine.ErrQueueFull)
		require.NoError(t, flood(r))
	})
}

func TestCompletionDeadlockAcrossEngines(t *testing.T) {
	small := setup{Engine: fdengine.Options{Window: 1, Queue: 1}}
	bubble(t, small, func(t *testing.T, a *rig) {
		b := newRig(t, small)
		defer b.abandon()
		errs := make(chan error, 2)
		submitAll(t, a, callback{func() { time.Sleep(time.Second); errs <- flood(b) }}, scripted.Echo("a"))
		submitAll(t, b, callback{func() { time.Sleep(2 * time.Second); errs <- flood(a) }}, scripted.Echo("b"))
		pass(3 * time.Second)
		require.Len(t, errs, 2)
		require.ErrorIs(t, <-errs, fdengine.ErrReentrant)
		b.finish()
	})
}

// A Submit that is blocked by a backlog of completions must proceed as soon as the backlog clears,
// without waiting for the sweeper's next tick.
func TestSlowCompletionAppliesBackpressure(t *testing.T) {
	const slow = time.Minute + 33*time.Millisecond
	bubble(t, setup{Engine: fdengine.Options{Window: 1, Queue: 1}}, func(t *testing.T, r *rig) {
		submitAll(t, r, callback{func() { time.Sleep(slow) }}, scripted.Echo("slow"))
		pass(0)
		submitAll(t, r, &outcomes{}, echoes("backlog", 2, carry.NoRetry)...)
		pass(0)
		require.Equal(t, slow, took(func() { submitAll(t, r, &outcomes{}, scripted.Echo("last")) }))
		pass(0)
		require.Equal(t, 1, r.server.Executions("last"))
	})
}

// belowFrames calls f below n more stack frames.
func belowFrames(n int, f func()) {
	if n == 0 {
		f()
		return
	}
	belowFrames(n-1, f)
}

func TestDeepCallbacksAreRecognized(t *testing.T) {
	for _, depth := range []int{50, 55, 60, 65, 1000} {
		bubble(t, setup{Engine: fdengine.Options{Window: 2, Queue: 2}}, func(t *testing.T, r *rig) {
			var inDecoder, inCompletion error
			a := scripted.Echo("a")
			a.OnDecode = func(fdengine.Reply) {
				belowFrames(depth, func() { inDecoder = r.Do(bg, scripted.Echo("inner")) })
			}
			submitAll(t, r, callback{func() { runtime.Goexit() }}, scripted.Echo("replaces the dispatcher's goroutine"))
			submitAll(t, r, callback{func() { belowFrames(depth, func() { inCompletion = flood(r) }) }}, a)

			pass(time.Second)
			require.ErrorIs(t, inDecoder, fdengine.ErrReentrant, depth)
			require.ErrorIs(t, inCompletion, fdengine.ErrReentrant, depth)
		})
	}
}

// A reader that waits for a thread looks like one that a callback blocks. The callers must then find
// out that they are no callback without printing their stacks, which takes a global lock.
func TestCallersBehindAStalledReaderPrintNoStack(t *testing.T) {
	for name, call := range map[string]func(*rig) error{
		"Do":      func(r *rig) error { return r.Do(bg, scripted.Echo("b")) },
		"DoBatch": func(r *rig) error { return r.DoBatch(bg, commands(echoes("b", 3, carry.Replay)), nil) },
		"Flush":   func(r *rig) error { return r.Flush(bg) },
		"Submit":  flood,
		"Stream.Flush": func(r *rig) error {
			s := r.Stream()
			return errors.Join(s.Submit(bg, scripted.Echo("b"), callback{func() {}}), s.Flush(bg))
		},
		"SubmitAll": func(r *rig) (err error) {
			for _, err = range fdengine.SubmitAll(bg, r, slices.Values(echoes("b", 3, carry.Replay))) {
			}
			return err
		},
	} {
		t.Run(name, func(t *testing.T) {
			bubble(t, setup{Engine: fdengine.Options{Window: 2, Queue: 2}}, func(t *testing.T, r *rig) {
				slow := scripted.Echo("a")
				slow.OnDecode = func(fdengine.Reply) { time.Sleep(time.Second) }
				stalled := r.later(bg, slow)
				pass(time.Millisecond)
				before := goroutine.StackPrints.Load()

				var callers sync.WaitGroup
				for range 10 { // some arrive before the stall is noticed, and some after
					callers.Go(func() { assert.NoError(t, call(r)) })
					pass(50 * time.Millisecond)
				}
				callers.Wait()

				require.NoError(t, <-stalled)
				require.Zero(t, goroutine.StackPrints.Load()-before)
			})
		})
	}
}
