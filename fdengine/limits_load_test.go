package fdengine_test

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/carry"
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/attempt"
	"github.com/fdengine/fullduplex/internal/testrig/scripted"
)

// This file has the limits on the commands that the engine holds together.

// loadLimits says how many of some requests the engine writes, and how many more it queues, while the
// server answers none. The rest must wait for room.
var loadLimits = map[string]struct {
	options          fdengine.Options
	sizes            []int
	inFlight, queued int
}{
	"Window":              {fdengine.Options{Window: 3}, []int{40, 40, 40}, 3, 0},
	"Window, above":       {fdengine.Options{Window: 3}, []int{40, 40, 40, 40}, 3, 1},
	"Queue":               {fdengine.Options{Window: 1, Queue: 2}, []int{40, 40, 40}, 1, 2},
	"Queue, above":        {fdengine.Options{Window: 1, Queue: 2}, []int{40, 40, 40, 40}, 1, 2},
	"WindowBytes":         {fdengine.Options{WindowBytes: 120}, []int{40, 40, 40}, 3, 0},
	"WindowBytes, above":  {fdengine.Options{WindowBytes: 120}, []int{40, 40, 41}, 2, 1},
	"QueueBytes":          {fdengine.Options{WindowBytes: 40, QueueBytes: 80}, []int{40, 40, 40}, 1, 2},
	"QueueBytes, above":   {fdengine.Options{WindowBytes: 40, QueueBytes: 80}, []int{40, 40, 41}, 1, 1},
	"one above all bytes": {fdengine.Options{WindowBytes: 40, QueueBytes: 40}, []int{81, 40}, 1, 0},
}

func requestsOfSizes(sizes ...int) (cmds []*scripted.Cmd) {
	for i, size := range sizes {
		cmds = append(cmds, requestOfSize(itoa(i), size))
	}
	return cmds
}

// The engine fills Window and Queue exactly, in commands and in bytes. Other callers wait.
func TestLimitWindowAndQueue(t *testing.T) {
	for name, c := range loadLimits {
		t.Run(name, func(t *testing.T) {
			bubble(t, setup{Engine: c.options}, func(t *testing.T, r *rig) {
				require.NoError(t, r.Ping(bg))
				for _, via := range allRoutes {
					synctest.Wait()
					r.server.FreezeReplies(true)
					held := make(chan fdengine.Stats, 1)
					time.AfterFunc(ms, func() {
						held <- r.Engine.Stats()
						r.server.FreezeReplies(false)
					})

					require.NoError(t, errors.Join(via.send(r, requestsOfSizes(c.sizes...)...)...), via.name)
					s := <-held
					require.Equal(t, []int{c.inFlight, c.queued}, []int{s.InFlightCommands, s.QueueCommands}, via.name)
				}
			})
		})
	}
}

// TrySubmit accepts exactly the commands for which Submit would not wait.
func TestLimitOfTrySubmit(t *testing.T) {
	for name, c := range loadLimits {
		t.Run(name, func(t *testing.T) {
			bubble(t, setup{Engine: c.options, NoStart: true}, func(t *testing.T, r *rig) {
				for i, cmd := range requestsOfSizes(c.sizes...) {
					err := r.TrySubmit(cmd, &outcomes{})
					if i < c.inFlight+c.queued {
						require.NoError(t, err)
					} else {
						failsAs(t, err, carry.NotSent, fdengine.ErrQueueFull)
					}
				}
			})
		})
	}
}

// A large batch leaves neither limit of the window unused, although its commands travel in groups.
func TestLimitOfTheWindowForLargeBatches(t *testing.T) {
	const size, window = 40, 256
	for _, o := range []fdengine.Options{{Window: window}, {WindowBytes: window * size}} {
		forEachRoute(t, routesNamed("DoBatch plain", "encoded"), setup{Engine: o}, func(t *testing.T, r *rig, via route) {
			require.NoError(t, r.Ping(bg))
			r.server.FreezeReplies(true)
			time.AfterFunc(ms, func() { r.server.FreezeReplies(false) })

			cmds := make([]*scripted.Cmd, window+1)
			for i := range cmds {
				cmds[i] = requestOfSize("c", size)
			}
			require.NoError(t, errors.Join(via.send(r, cmds...)...))
			require.Equal(t, window, r.server.MaxUnanswered())
		})
	}
}

// A group of commands that would exceed the window by one is not written.
func TestLimitOfTheWindowForTheLastGroup(t *testing.T) {
	const window = 256
	bubble(t, setup{Engine: fdengine.Options{Window: window}}, func(t *testing.T, r *rig) {
		r.together(func() {
			go r.DoBatch(bg, slices.Insert(replayBatch(window), 0, fdengine.Command(requestOfSize("travels alone", 3000))), nil)
			require.LessOrEqual(t, r.Stats().InFlightCommands, window)
		})
		require.NoError(t, r.Flush(bg))
	})
}

// Window + Queue completions may wait behind one that blocks. Then no further one is accepted.
func TestLimitOfTheCompletionBacklog(t *testing.T) {
	bubble(t, setup{Engine: fdengine.Options{Window: 2, Queue: 3}}, func(t *testing.T, r *rig) {
		unblock := make(chan struct{})
		defer close(unblock)
		submitAll(t, r, callback{func() { <-unblock }}, scripted.Echo("blocks"))
		synctest.Wait()

		for range 5 {
			require.NoError(t, r.TrySubmit(scripted.Echo("waits"), &outcomes{}))
			synctest.Wait()
		}
		failsAs(t, r.TrySubmit(scripted.Echo("above"), &outcomes{}), carry.NotSent, fdengine.ErrQueueFull)
	})
}

// A command is sent budget + 1 times. Its own budget replaces the engine's.
func TestLimitBudget(t *testing.T) {
	server := scripted.Options{Script: func(_ *scripted.ServerConn, req scripted.Request) scripted.Action {
		return scripted.Action{DropAfter: req.Attempt <= len(req.Args[2])}
	}}

	for _, c := range []struct{ engine, command, resends int }{{0, 0, 3}, {1, 0, 1}, {-1, 0, 0}, {1, 2, 2}, {2, -1, 0}} {
		bubble(t, setup{Server: server, Engine: fdengine.Options{Budget: c.engine}}, func(t *testing.T, r *rig) {
			for _, via := range routesNamed("Do plain", "Do Encoder", "encoded") {
				for lost, want := range map[int]error{c.resends: nil, c.resends + 1: fdengine.ErrBudget} {
					cmd := scripted.ReplayEcho(via.name + itoa(lost))
					cmd.Args = []string{"xxxx"[:lost]}
					cmd.Traits.Budget = c.command

					require.ErrorIs(t, via.send(r, cmd)[0], want, "%s, %+v", via.name, c)
					require.Equal(t, c.resends+1, r.server.Executions(cmd.Token), "%s, %+v", via.name, c)
				}
			}
		})
	}
}

// heldSubmitter is a Submitter that keeps the completions for the test to call.
type heldSubmitter struct{ held chan fdengine.Completion }

func (s heldSubmitter) Submit(_ context.Context, _ fdengine.Command, done fdengine.Completion) error {
	s.held <- done
	return nil
}

// SubmitAll has 4,096 commands outstanding, and submits the next when it has yielded the first.
func TestLimitOfSubmitAll(t *testing.T) {
	const limit = 4096
	synctest.Test(t, func(t *testing.T) {
		s := heldSubmitter{make(chan fdengine.Completion, limit+2)}
		go func() {
			for range fdengine.SubmitAll(bg, s, slices.Values(make([]emptyCmd, limit+2))) {
			}
		}()

		for range 3 {
			synctest.Wait()
			assert.Equal(t, limit, len(s.held))
			(<-s.held).Complete(nil, nil)
		}
		for len(s.held) > 0 {
			(<-s.held).Complete(nil, nil)
		}
	})
}

// A part of a batch ends once it has 8,192 commands or 8 MiB. The command behind it goes into the next.
func TestLimitOfAPart(t *testing.T) {
	half := strings.Repeat("x", attempt.PartBytes/2-1)
	for name, c := range map[string]struct {
		cmds []fdengine.Command
		part int
	}{
		"commands":    {slices.Repeat([]fdengine.Command{payloadCmd("")}, attempt.PartCommands+1), attempt.PartCommands},
		"bytes":       {[]fdengine.Command{payloadCmd(half), payloadCmd(half), payloadCmd("")}, 2},
		"fewer bytes": {[]fdengine.Command{payloadCmd(half), payloadCmd(half[1:]), payloadCmd(""), payloadCmd("")}, 3},
	} {
		bubble(t, setup{NoStart: true}, func(t *testing.T, r *rig) {
			errs := make([]error, len(c.cmds))
			done := make(chan error)
			go func() { done <- r.DoBatch(bg, c.cmds, errs) }()
			assert.Equal(t, c.part, r.Stats().QueueCommands, name)

			require.NoError(t, r.Close())
			failsAs(t, <-done, carry.NotSent, fdengine.ErrClosed)
			require.NotContains(t, errs, nil)
			require.EqualValues(t, 1, r.Stats().Rejected)
		})
	}
}

// payloadCmd is a Splitter whose request is its text and a newline.
type payloadCmd string

func (c payloadCmd) AppendRequest(dst []byte) ([]byte, error) {
	return append(append(dst, c...), '\n'), nil
}

func (c payloadCmd) AppendSplit(_ fdengine.Command, dst []byte) (request []byte, at int, payload string) {
	return append(dst, '\n'), len(dst), string(c)
}

func (payloadCmd) DecodeReply(fdengine.Reply) error { return nil }

// An Observer that blocks is sent 65,536 samples later. Further ones are dropped.
func TestLimitOfTheObserverBacklog(t *testing.T) {
	const limit = 1 << 16
	for name, submit := range map[string]func(*rig){
		"Submit": func(r *rig) {
			done := callback{func() {}}
			for range limit + 1 {
				_ = r.Submit(bg, payloadCmd("c"), done)
			}
		},
		"encoded": func(r *rig) {
			encoded := &attempt.Encoded{Receiver: echoReceiver(slices.Repeat([]*scripted.Cmd{{}}, limit+1))}
			encoded.Bytes = make([]byte, 0, limit+1)
			for range limit + 1 {
				encoded.Bytes = append(encoded.Bytes, '\n')
				encoded.End(1, carry.NoRetry, false)
			}
			go sendEncoded(r, encoded)
		},
	} {
		samples := 0
		var unblock chan struct{}
		observer := fdengine.ObserverFunc(func(ev fdengine.Event) {
			<-unblock
			samples += len(ev.Samples)
		})

		bubble(t, setup{Engine: fdengine.Options{Observer: observer}, NoStart: true}, func(t *testing.T, r *rig) {
			unblock = make(chan struct{})
			submit(r)
			synctest.Wait()
			require.NoError(t, r.Close())
			synctest.Wait()
			close(unblock)
		})
		require.Equal(t, limit, samples, name)
	}
}

// An event is dropped while 65,536 callbacks are waiting.
func TestLimitOfTheEventBacklog(t *testing.T) {
	const limit = 1 << 16
	observer := &events{}
	bubble(t, setup{Engine: fdengine.Options{Observer: observer, MaxOutage: -1}}, func(t *testing.T, r *rig) {
		failLease := make(chan struct{})
		defer close(failLease)
		r.leaser.OnLease = func(int) error { <-failLease; return errDown }

		unblock := make(chan struct{})
		submitAll(t, r, &outcomes{}, scripted.Echo("keeps the engine dialing"))
		require.NoError(t, r.Submit(contextFor(t, ms), payloadCmd("blocks"), callback{func() { <-unblock }}))
		pass(time.Second)

		expires := contextFor(t, ms)
		done := callback{func() {}}
		for range limit - 1 {
			_ = r.Submit(expires, payloadCmd("c"), done)
		}
		pass(10 * ms)

		for range 2 {
			failLease <- struct{}{}
		}
		synctest.Wait()
		close(unblock)
		synctest.Wait()
		require.Len(t, observer.of(fdengine.EventLeaseFailed), 1)
	})
}
