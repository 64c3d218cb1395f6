package fdengine_test

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/carry"
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/scripted"
)

func TestWindowLimitsCommandsAndBytes(t *testing.T) {
	for name, o := range map[string]fdengine.Options{
		"commands": {Window: 5},
		"bytes":    {WindowBytes: 5 * (20 + 100 + 14)},
	} {
		t.Run(name, func(t *testing.T) {
			s := script{"c30": first(1, scripted.DropBefore())}
			bubble(t, setup{Server: s.options(), Engine: o}, func(t *testing.T, r *rig) {
				require.NoError(t, r.Ping(bg))
				r.server.FreezeReplies(true)
				oc := &outcomes{}
				cs := echoes("c", 60, carry.Replay)
				for _, c := range cs {
					c.Args = []string{strings.Repeat("x", 100)}
				}
				submitAll(t, r, oc, cs...)
				synctest.Wait()
				require.InDelta(t, 5, r.server.Executed(), 1)
				st := r.Stats()
				require.InDelta(t, 5, st.InFlightCommands, 1)
				require.Equal(t, 60, st.InFlightCommands+st.QueueCommands)
				r.server.FreezeReplies(false)
				pass(5 * time.Second)
				ok(t, oc, cs...)
				require.LessOrEqual(t, r.server.MaxUnanswered(), 6, "also on replay")
			})
		})
	}
}

func TestByteLimitHoldsWithStalledPeer(t *testing.T) {
	o := fdengine.Options{WindowBytes: 1 << 20, QueueBytes: 1 << 20}
	bubble(t, setup{Engine: o}, func(t *testing.T, r *rig) {
		require.NoError(t, r.Ping(bg))
		r.server.FreezeReads(true)
		oc := &outcomes{}
		accepted := 0
		for i := range 100 {
			c := &scripted.Cmd{Token: itoa(i), Args: []string{strings.Repeat("x", 64<<10)}}
			if err := r.TrySubmit(c, oc); err != nil {
				failsAs(t, err, carry.NotSent, fdengine.ErrQueueFull, fdengine.ErrNotSent)
			} else {
				accepted++
			}
		}
		st := r.Stats()
		require.LessOrEqual(t, st.QueueBytes+st.InFlightBytes, 2<<20)
		require.InDelta(t, 31, accepted, 1)
		r.server.FreezeReads(false)
		pass(5 * time.Second)
		require.Equal(t, accepted, oc.count())
	})
}

func TestRequestOverByteLimitIsAdmittedAlone(t *testing.T) {
	o := fdengine.Options{WindowBytes: 1000, QueueBytes: 1000, MaxRequest: 100_000}
	bubble(t, setup{Engine: o, NoStart: true}, func(t *testing.T, r *rig) {
		oc := &outcomes{}
		a := scripted.Echo("a")
		submitAll(t, r, oc, a)
		big := &scripted.Cmd{Token: "big", Args: []string{strings.Repeat("x", 50_000)}}
		failsAs(t, r.TrySubmit(big, oc), carry.NotSent, fdengine.ErrQueueFull)
		res := r.later(bg, big)
		synctest.Wait()
		b := r.later(bg, scripted.Echo("b")) // must wait until big is admitted
		synctest.Wait()
		require.Equal(t, 1, r.Stats().QueueCommands)
		r.listen()
		require.NoError(t, <-res)
		require.NoError(t, <-b)
		require.Equal(t, []string{"a", "big", "b"}, r.server.Order())
		huge := &scripted.Cmd{Token: "huge", Args: []string{strings.Repeat("x", 100_001)}}
		failsAs(t, r.Do(bg, huge), carry.NotSent, fdengine.ErrTooLarge, fdengine.ErrNotSent)
		require.Equal(t, uint64(2), r.Stats().Rejected)
	})
}

func TestCapacityIsExactAfterFailures(t *testing.T) {
	o := fdengine.Options{Window: 4, Queue: 6, ReadTimeout: -1, BackoffMax: 10 * time.Millisecond}
	bubble(t, setup{Engine: o}, func(t *testing.T, r *rig) {
		require.NoError(t, r.Ping(bg))
		for cycle := range 30 {
			r.server.FreezeExec(true)
			ctx, cancel := context.WithCancel(bg)
			var mu sync.Mutex
			var wg sync.WaitGroup
			accepted := 0
			oc := &outcomes{}
			for i := range 40 {
				c := scripted.Echo(fmt.Sprintf("t%d-%d", cycle, i))
				switch {
				case i < 5: // these calls are canceled below
					accepted++
					wg.Go(func() { _ = r.Do(ctx, c) })
					synctest.Wait()
				default:
					if i%2 == 0 {
						c.Traits.Timeout = 50 * time.Millisecond
					}
					if r.TrySubmit(c, oc) == nil {
						mu.Lock()
						accepted++
						mu.Unlock()
					}
				}
			}
			require.Equal(t, 10, accepted, "cycle %d", cycle)
			pass(100 * time.Millisecond)
			cancel()
			wg.Wait()
			if cycle%3 == 0 {
				r.server.FreezeExec(false)
				r.server.CloseConns()
			}
			r.server.FreezeExec(false)
			pass(time.Second)
			st := r.Stats()
			require.Zero(t, st.QueueCommands+st.InFlightCommands+st.QueueBytes+st.InFlightBytes)
			require.LessOrEqual(t, r.server.MaxUnanswered(), 4)
		}
	})
}

func TestQueueStaysBoundedDuringOutage(t *testing.T) {
	for size, tries := range map[int]int{1 << 10: 3000, 128 << 10: 60} {
		o := fdengine.Options{QueueBytes: 1 << 20, WindowBytes: 1 << 20, Window: 100}
		bubble(t, setup{NoStart: true, Engine: o}, func(t *testing.T, r *rig) {
			oc := &outcomes{}
			value := strings.Repeat("x", size)
			var accepted []string
			for i := range tries {
				c := &scripted.Cmd{Token: fmt.Sprint(i), Args: []string{value}}
				if err := r.TrySubmit(c, oc); err == nil {
					accepted = append(accepted, c.Token)
				}
			}
			st := r.Stats()
			require.LessOrEqual(t, st.QueueBytes, 2<<20)
			require.Equal(t, uint64(tries-len(accepted)), st.Rejected)
			ctx, cancel := context.WithTimeout(bg, time.Second)
			defer cancel()
			require.ErrorIs(t, r.Submit(ctx, &scripted.Cmd{Token: "late", Args: []string{value}}, oc), context.DeadlineExceeded)
			r.listen()
			pass(5 * time.Second)
			require.Equal(t, accepted, r.server.Order(), "in order, once")
			require.LessOrEqual(t, r.server.MaxUnanswered(), 100)
		})
	}
}

// A reply that frees space in the window must wake the writer immediately, without waiting for the
// sweeper's next tick.
func TestReplyWakesWriterBlockedOnWindow(t *testing.T) {
	for _, window := range []int{1, 3} {
		bubble(t, setup{Engine: fdengine.Options{Window: window}}, func(t *testing.T, r *rig) {
			require.NoError(t, r.Ping(bg))
			cs := echoes("c", 60, carry.NoRetry)
			var waits sync.WaitGroup
			r.together(func() { // use Do, because delivering a completion also wakes the writer
				for _, c := range cs {
					waits.Go(func() { require.NoError(t, r.Do(bg, c)) })
				}
			})
			start := time.Now()
			waits.Wait()
			require.Less(t, time.Since(start), 5*time.Millisecond, "60 round trips that take no time")
		})
	}
}

// callback is a Completion that calls f.
type callback struct{ f func() }

func (d callback) Complete(fdengine.Command, error) { d.f() }

// A Do called from a completion must not queue behind Submit calls that are waiting for that
// completion to return.
func TestCompletionDoBypassesBlockedSubmits(t *testing.T) {
	bubble(t, setup{Engine: fdengine.Options{Window: 1, Queue: 1}}, func(t *testing.T, r *rig) {
		done := 0
		for i := range 10 {
			require.NoError(t, r.Submit(bg, scripted.Echo("s"+itoa(i)), callback{func() {
				require.NoError(t, r.Do(bg, scripted.Echo("d"+itoa(i))))
				done++
			}}))
		}
		pass(time.Second)
		require.Equal(t, 10, done)
	})
}
