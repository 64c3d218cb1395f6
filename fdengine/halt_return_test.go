package fdengine_test

import (
	"errors"
	"io"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/carry"
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/attempt"
	"github.com/fdengine/fullduplex/internal/enginehook"
	"github.com/fdengine/fullduplex/internal/testrig/memnet"
	"github.com/fdengine/fullduplex/internal/testrig/scripted"
)

var askingPrefix = attempt.Prefix{Requests: scripted.AppendRequest(nil, "ASKING"), Frames: 1}

// A refused command is handed back with all that the client needs to resend it: whether it may have
// run, where to send it, and the error to report otherwise.
func TestReturnedDescribesTheRefusal(t *testing.T) {
	halfway := func(c *scripted.Cmd) {
		c.Prefix = [][]string{{"ECHO", "first"}}
		c.Traits.Frames = 2
		c.Traits.Skip = 1
	}
	opaque := func(c *scripted.Cmd) { c.Traits.Opaque = true }
	claimsNotSent := func(c *scripted.Cmd) { c.DecodeErr = &fdengine.CallError{Fate: carry.NotSent} }

	for name, c := range map[string]struct {
		line   string
		change []func(*scripted.Cmd)
		home   bool // the redirect names the same engine
		sent   carry.Sent
		fate   carry.Fate
		outage bool // the error matches ErrUnavailable
		moves  bool
		prefix attempt.Prefix
	}{
		"busy":                {line: "BUSY", sent: carry.None, fate: carry.Answered},
		"busy script":         {line: "BUSY", change: []func(*scripted.Cmd){opaque}, sent: carry.Whole, fate: carry.Answered},
		"decoder says unsent": {line: "BUSY", change: []func(*scripted.Cmd){claimsNotSent}, sent: carry.None, fate: carry.NotSent},
		"script says unsent":  {line: "BUSY", change: []func(*scripted.Cmd){opaque, claimsNotSent}, sent: carry.Whole, fate: carry.Answered},
		"replica":             {line: "READONLY", sent: carry.None, fate: carry.NotSent, outage: true},
		"replica halfway":     {line: "READONLY", change: []func(*scripted.Cmd){halfway}, sent: carry.Whole, fate: carry.MaybeExecuted, outage: true},
		"moved":               {line: "MOVED 1 b:1", sent: carry.None, fate: carry.Answered, moves: true},
		"ask":                 {line: "ASK 1 b:1", sent: carry.None, fate: carry.Answered, moves: true, prefix: askingPrefix},
		"moved to itself":     {line: "ASK 1 a:1", home: true, sent: carry.None, fate: carry.NotSent, outage: true},
	} {
		t.Run(name, func(t *testing.T) {
			server := firstSends(map[string]scripted.Action{"a": scripted.Refuse(c.line)})
			twoEngines(t, setup{Server: server}, setup{}, func(t *testing.T, engines *pair) {
				if c.home {
					engines.set(func(fdengine.Hint) *fdengine.Engine { return engines.a.Engine })
				}
				cmd := scripted.ReplayEcho("a")
				for _, change := range c.change {
					change(cmd)
				}

				ret := asReturned(t, engines.a.pipelineOf(new(attempt.Pipeline), cmd)[0])
				require.True(t, ret.Refused)
				require.Equal(t, c.sent, ret.Sent)
				require.Equal(t, attempt.History{Sends: 1}, ret.History)
				require.Equal(t, c.fate, fdengine.FateOf(ret.Err), "%v", ret.Err)
				require.Equal(t, c.outage, errors.Is(ret.Err, fdengine.ErrUnavailable), "%v", ret.Err)
				require.Equal(t, c.prefix, ret.Prefix)
				require.True(t, ret.Outage.IsZero())
				require.True(t, c.moves && ret.To == engines.b.Engine || !c.moves && ret.To == nil)
				require.WithinDuration(t, time.Now(), enginehook.BlockedOf(engines.a.Engine).LastRefusal, 0)
			})
		})
	}
}

// A command whose own request succeeded is not handed back, although its prefix was refused.
func TestRefusedPrefixReturnsNoCommand(t *testing.T) {
	server := firstSends(map[string]scripted.Action{"prefix": scripted.Refuse("BUSY")})
	bubble(t, setup{Server: server}, func(t *testing.T, r *rig) {
		p := new(attempt.Pipeline)
		p.Prefix = attempt.Prefix{Requests: scripted.AppendRequest(nil, "ECHO", "prefix"), Frames: 1}
		require.NoError(t, r.pipelineOf(p, scripted.ReplayEcho("a"))[0])
		require.Nil(t, p.Release)
		require.Equal(t, []string{"a"}, r.server.Order())
	})
}

// withFallback is a command whose second form is the same request.
type withFallback struct{ *scripted.Cmd }

func (withFallback) Fallback(request []byte) []byte { return request }
func (withFallback) Preamble(request []byte) int    { return len(request) - 1 }

// The second form of a command goes to the server that refused the first, behind the same prefix.
func TestReturnedFallbackStaysOnItsEngine(t *testing.T) {
	bubble(t, setup{Server: busyAtFirst("a")}, func(t *testing.T, r *rig) {
		p := new(attempt.Pipeline)
		p.Prefix = askingPrefix
		ret := asReturned(t, r.pipelineOf(p, withFallback{scripted.ReplayEcho("a")})[0])
		require.Same(t, r.Engine, ret.To)
		require.Equal(t, askingPrefix, ret.Prefix)
	})
}

// A refusal names the start of the outage only if it shows that the server is still unusable.
func TestReturnedNamesTheOutageThatItContinues(t *testing.T) {
	for name, c := range map[string]struct {
		line      string
		tokens    string
		idle      time.Duration
		continues bool
	}{
		"replica":            {"READONLY", "refused", 0, true},
		"busy":               {"BUSY", "refused", 0, false},
		"after a good reply": {"READONLY", "good refused", 0, false},
		"after a long pause": {"READONLY", "refused", time.Hour, false},
	} {
		t.Run(name, func(t *testing.T) {
			s := script{"first": always(scripted.Refuse("READONLY")), "refused": always(scripted.Refuse(c.line))}
			bubble(t, setup{Server: s.options()}, func(t *testing.T, r *rig) {
				began := time.Now()
				asReturned(t, r.pipeline(new(attempt.Pipeline), "first")[0])
				pass(time.Second + c.idle)

				// The replies arrive in one read, before the good one has ended the outage.
				r.server.FreezeReplies(true)
				results := r.startPipeline(new(attempt.Pipeline), replayEchoes(c.tokens)...)
				r.server.FreezeReplies(false)

				errs := <-results
				var want time.Time
				if c.continues {
					want = began
				}
				require.WithinDuration(t, want, asReturned(t, errs[len(errs)-1]).Outage, 0)
			})
		})
	}
}

// After a refusal, a command that loses its connection is handed back with what was sent of it, unless
// it cannot be resent anyway. A resend counts as a replay if any of the command had been written.
func TestReturnedDescribesTheLoss(t *testing.T) {
	size := int64(encodedLen(*scripted.Echo("a")))
	server := firstSends(map[string]scripted.Action{"a": scripted.Refuse("BUSY"), "b": scripted.Stall()})
	o := setup{Server: server, OnDial: func(n int, c, _ *memnet.Conn) error {
		if n == 1 {
			c.Out().SetBuffer(1)
			c.Out().StallAt(14 + 3*size + 5) // the handshake, three commands and a part of the fourth
		}
		return nil
	}}

	bubble(t, o, func(t *testing.T, r *rig) {
		cmds := replayEchoes("a b c d e")
		cmds[2] = scripted.Echo("c")
		p := new(attempt.Pipeline)
		results := r.startPipeline(p, cmds...)
		r.server.CloseConns()
		errs := <-results

		whole := asReturned(t, errs[1])
		require.Equal(t, carry.Whole, whole.Sent)
		require.False(t, whole.Refused)
		require.Equal(t, 1, whole.Err.(*fdengine.CallError).Sends)
		failsAs(t, whole.Err, carry.MaybeExecuted)

		require.IsType(t, new(fdengine.CallError), errs[2])
		failsAs(t, errs[2], carry.MaybeExecuted)

		for i, sent := range map[int]carry.Sent{3: carry.Part, 4: carry.None} {
			ret := asReturned(t, errs[i])
			require.Equal(t, sent, ret.Sent)
			require.Zero(t, ret.History)
			failsAs(t, ret.Err, carry.NotSent)
		}

		require.NoError(t, errors.Join(r.pipeline(resend(errs[0], errs[1], errs[3], errs[4]), "a b d e")...))
		p.Release()
		s := r.Stats()
		require.Equal(t, []uint64{5, 1, 2}, []uint64{s.Accepted, s.Refusals, s.Replays})
	})
}

// Close fails the commands in flight of a halted pipeline, and reports the returned ones by their fates.
func TestCloseSettlesAHaltedPipeline(t *testing.T) {
	s := script{"a": always(scripted.Refuse("BUSY")), "script": always(scripted.Refuse("BUSY")), "b": always(scripted.Stall())}
	bubble(t, setup{Server: s.options()}, func(t *testing.T, r *rig) {
		inDoubt := resendOfNew(1, false)
		inDoubt.Each[0].History = attempt.History{Sends: 1, Charged: 1, Maybe: true}
		ret := asReturned(t, r.pipeline(inDoubt, "a")[0])
		require.Equal(t, attempt.History{Sends: 2, Charged: 1, Maybe: true}, ret.History)

		cmds := replayEchoes("a script b")
		cmds[1].(*scripted.Cmd).Traits.Opaque = true
		results := r.startPipeline(new(attempt.Pipeline), cmds...)
		require.NoError(t, r.Close())

		failsAs(t, (<-results)[2], carry.MaybeExecuted, fdengine.ErrClosed)
		stats := r.Stats()
		require.Equal(t, []uint64{1, 3}, []uint64{stats.NotSent, stats.Maybe})
	})
}

// A halt hands back the queued commands at once, also those of a run, and counts each of them once.
// Their room goes to other callers.
func TestHaltReturnsQueuedCommandsAndFreesTheirRoom(t *testing.T) {
	for name, window := range map[string]int{"calls": 1, "runs": 128} {
		t.Run(name, func(t *testing.T) {
			s := script{"c0": first(1, scripted.Refuse("BUSY")), "stalls": always(scripted.Stall())}
			o := fdengine.Options{Window: window, Queue: 2 * window}
			bubble(t, setup{Server: s.options(), Engine: o}, func(t *testing.T, r *rig) {
				r.freezeConnected()
				cmds := echoes("c", 3*window, carry.Replay)
				results := r.startPipeline(new(attempt.Pipeline), commands(cmds)...)
				r.later(bg, scripted.Echo("stalls"))
				synctest.Wait()

				r.server.FreezeExec(false)
				errs := <-results
				for _, err := range errs[window:] {
					ret := asReturned(t, err)
					require.Equal(t, carry.None, ret.Sent)
					failsAs(t, ret.Err, carry.NotSent)
				}

				stats := r.Stats()
				require.Equal(t, 1, stats.InFlightCommands)
				require.Equal(t, 2*window+1, stats.QueueCommands)
				require.Equal(t, window, r.server.Executed())
			})
		})
	}
}

// The Observer gets one sample of a returned command, which covers the time since its first submission.
func TestReturnedCommandIsSampledOnce(t *testing.T) {
	for name, finish := range map[string]func(r *rig, ret *returned) fdengine.Sample{
		"resent": func(r *rig, ret *returned) fdengine.Sample {
			require.NoError(r.t, r.pipeline(resend(ret), "a")[0])
			return fdengine.Sample{Fate: carry.Answered}
		},
		"given up": func(_ *rig, ret *returned) fdengine.Sample {
			ret.Handle.Settle(io.EOF)
			return fdengine.Sample{Fate: carry.MaybeExecuted, Err: io.EOF}
		},
	} {
		t.Run(name, func(t *testing.T) {
			seen := new(events)
			bubble(t, setup{Server: busyAtFirst("a"), Engine: fdengine.Options{Observer: seen}}, func(t *testing.T, r *rig) {
				pass(time.Minute)
				ret := asReturned(t, r.pipeline(new(attempt.Pipeline), "a")[0])
				pass(time.Second)

				want := finish(r, ret)
				want.Command = "ECHO"
				want.Took = time.Second
				want.Sends = 1
				ret.Handle.Settle(io.ErrClosedPipe) // too late to count
				synctest.Wait()
				require.Equal(t, []fdengine.Sample{want}, seen.samples())
			})
		})
	}
}

// Flush waits for a halted pipeline until its client releases it, however many refusals it had.
func TestFlushWaitsForTheReleaseOfAHalt(t *testing.T) {
	s := script{"a": first(2, scripted.Refuse("READONLY")), "b": first(1, scripted.Refuse("READONLY")), "c": first(1, scripted.Refuse("READONLY"))}
	bubble(t, setup{Server: s.options()}, func(t *testing.T, r *rig) {
		p := new(attempt.Pipeline)
		errs := r.pipeline(p, "a b c")
		flushed := make(chan error, 1)
		go func() { flushed <- r.Flush(bg) }()

		again := resend(errs...)
		errs = r.pipeline(again, "a b c")
		require.Nil(t, again.Release)
		for _, err := range errs {
			if ret, ok := err.(*returned); ok {
				ret.Handle.Settle(ret.Err)
			}
		}
		pass(time.Second)
		require.Empty(t, flushed)

		p.Release()
		within(t, ms, func() { require.NoError(t, <-flushed) })

		require.NoError(t, r.pipeline(p, "d")[0])
		require.Nil(t, p.Release, "the value can be used again")
	})
}

// The returned commands count once while their connection drains, and nothing is written to it.
func TestHaltOnARetiredConnCountsEachCommandOnce(t *testing.T) {
	server := firstSends(map[string]scripted.Action{"a": scripted.Refuse("READONLY"), "b": scripted.Delay(time.Second)})
	bubble(t, setup{Server: server, Engine: fdengine.Options{Window: 2}}, func(t *testing.T, r *rig) {
		results := r.startPipeline(new(attempt.Pipeline), replayEchoes("a b c d")...)
		s := r.Stats()
		require.Equal(t, []int{3, 1}, []int{s.QueueCommands, s.InFlightCommands})
		require.NoError(t, (<-results)[1])
	})
}

// A panic in OnPush affects neither the connection nor the command that was returned before it (P11).
func TestPanicAfterAReturnFailsNoCommand(t *testing.T) {
	server := firstSends(map[string]scripted.Action{"a": scripted.Refuse("BUSY")})
	o := fdengine.Options{OnPush: func([]byte) { panic("push") }}
	bubble(t, setup{Server: server, Engine: o}, func(t *testing.T, r *rig) {
		asReturned(t, r.pipeline(new(attempt.Pipeline), "a")[0])
		r.server.Conn(0).Push(scripted.PushFrame("x"))

		s := r.Stats()
		require.Equal(t, []uint64{1, 0}, []uint64{s.Panics, s.Retired})
	})
}
