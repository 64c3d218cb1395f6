package fdengine_test

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/carry"
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/scripted"
)

func TestEveryOutcomeYieldsOneSample(t *testing.T) {
	const in100 = 100 * time.Millisecond
	slow, timeout := scripted.Delay(time.Minute), fdengine.Spec{Timeout: in100}
	for name, p := range map[string]struct {
		action   scripted.Action // the server's action for the command
		engine   fdengine.Options
		cmd      scripted.Cmd
		run      func(r *rig, c *scripted.Cmd) // must settle c after about 100 ms; nil = Do
		fate     carry.Fate
		succeeds bool
		noConn   bool
	}{
		"reply":             {action: scripted.Delay(in100), fate: carry.Answered, succeeds: true},
		"error reply":       {action: scripted.Action{Delay: in100, Refuse: "ERR no"}, fate: carry.Answered},
		"too large":         {action: scripted.Delay(in100), engine: fdengine.Options{MaxReply: 7}, fate: carry.Answered},
		"decoder panic":     {action: scripted.Delay(in100), cmd: scripted.Cmd{DecodePanic: "x"}, fate: carry.Answered},
		"cut":               {action: scripted.Action{Delay: in100, DropAfter: true}, fate: carry.MaybeExecuted},
		"timeout in flight": {action: slow, cmd: scripted.Cmd{Traits: timeout}, fate: carry.MaybeExecuted},
		"timeout in queue":  {noConn: true, cmd: scripted.Cmd{Traits: timeout}, fate: carry.NotSent},
		"cancel in flight":  {action: slow, run: doWithTimeout, fate: carry.MaybeExecuted},
		"cancel in queue":   {noConn: true, run: doWithTimeout, fate: carry.NotSent},
		"outage":            {noConn: true, engine: fdengine.Options{MaxOutage: in100}, fate: carry.NotSent},
		"close": {action: slow, fate: carry.MaybeExecuted, run: func(r *rig, c *scripted.Cmd) {
			time.AfterFunc(in100, func() { _ = r.Close() })
			_ = r.Do(bg, c)
		}},
		"batch": {action: scripted.Delay(in100), fate: carry.Answered, succeeds: true, run: func(r *rig, c *scripted.Cmd) {
			_ = r.DoBatch(bg, []fdengine.Command{c}, nil)
		}},
	} {
		t.Run(name, func(t *testing.T) {
			obs := &events{}
			p.engine.Observer = obs
			s := script{"long": always(p.action)}
			bubble(t, setup{Server: s.options(), Engine: p.engine, NoStart: p.noConn}, func(t *testing.T, r *rig) {
				if !p.noConn {
					require.NoError(t, r.Do(bg, scripted.Echo("")))
				}
				pass(time.Second)
				before := len(obs.samples())
				p.cmd.Token = "long"
				if p.run == nil {
					_ = r.Do(bg, &p.cmd)
				} else {
					p.run(r, &p.cmd)
				}
				pass(200 * time.Millisecond)
				got := obs.samples()[before:]
				require.Len(t, got, 1)
				require.Equal(t, "ECHO", got[0].Command)
				require.Equal(t, p.fate, got[0].Fate)
				require.Equal(t, p.fate, fdengine.FateOf(got[0].Err))
				require.Equal(t, p.succeeds, got[0].Err == nil)
				require.InDelta(t, 100, got[0].Took.Milliseconds(), 15, "from the submit on")
			})
		})
	}
}

func doWithTimeout(r *rig, c *scripted.Cmd) {
	ctx, cancel := context.WithTimeout(bg, 100*time.Millisecond)
	defer cancel()
	_ = r.Do(ctx, c)
}

func TestObserverSeesSessionsWritesAndRetries(t *testing.T) {
	obs := &events{}
	s := script{"d": first(1, scripted.DropAfter()), "ro": first(1, scripted.Refuse("READONLY retry=1"))}
	bubble(t, setup{Server: s.options(), Engine: fdengine.Options{Observer: obs}}, func(t *testing.T, r *rig) {
		r.leaser.OnLease = func(n int) error {
			if n == 1 {
				return errDown
			}
			return nil
		}
		require.NoError(t, r.Do(bg, scripted.ReplayEcho("d")))
		require.NoError(t, r.Do(bg, scripted.Echo("ro")))
		_, err := r.shutdown(time.Second)
		require.NoError(t, err)
		<-r.Done()
		require.Len(t, obs.of(fdengine.EventLeaseFailed), 1)
		require.ErrorIs(t, obs.of(fdengine.EventLeaseFailed)[0].Err, errDown)
		require.Len(t, obs.of(fdengine.EventSessionStart), 3)
		var reasons []string
		for _, ev := range obs.of(fdengine.EventSessionEnd) {
			reasons = append(reasons, ev.Reason)
			require.Equal(t, "server", ev.Addr)
		}
		require.Equal(t, []string{"cut", "retire", "graceful"}, reasons)
		require.Len(t, obs.of(fdengine.EventRetried), 1)
		n, bytes := 0, 0
		for _, ev := range obs.of(fdengine.EventWrote) {
			n, bytes = n+ev.Commands, bytes+ev.Bytes
		}
		require.Equal(t, 4, n)
		require.Greater(t, bytes, 60)
	})
}

func TestStatsAreExactWhenIdle(t *testing.T) {
	s := script{"d": first(1, scripted.DropAfter()), "l": first(2, scripted.Refuse("LOADING retry=1")), "n": always(scripted.DropAfter())}
	bubble(t, setup{Server: s.options()}, func(t *testing.T, r *rig) {
		require.Equal(t, fdengine.Stats{State: "idle"}, r.Stats())
		for _, c := range echoes("c", 10, carry.NoRetry) {
			require.NoError(t, r.Do(bg, c))
		}
		require.NoError(t, r.Do(bg, scripted.ReplayEcho("d")))
		require.NoError(t, r.Do(bg, scripted.Echo("l")))
		require.Error(t, r.Do(bg, scripted.Echo("n")))
		ctx, cancel := context.WithCancel(bg)
		cancel()
		require.Error(t, r.Do(ctx, scripted.Echo("x")))
		pass(time.Second)
		st := r.Stats()
		require.Equal(t, []uint64{13, 13, 12, 0, 1, 1}, []uint64{st.Accepted, st.Settled, st.Answered, st.NotSent, st.Maybe, st.Rejected})
		require.Equal(t, []uint64{1, 2, 2, 2}, []uint64{st.Replays, st.Refusals, st.Cuts, st.Sessions})
		require.Equal(t, []uint64{16, 16, 14}, []uint64{st.Writes, st.Sent, st.Replies})
		require.Zero(t, st.QueueCommands+st.QueueBytes+st.InFlightCommands+st.InFlightBytes)
		require.Zero(t, st.OldestAge)
	})
}

func TestStatsGaugesShowPendingCommands(t *testing.T) {
	bubble(t, setup{Engine: fdengine.Options{Window: 3}}, func(t *testing.T, r *rig) {
		oc := &outcomes{}
		r.together(func() {
			submitAll(t, r, oc, echoes("c", 10, carry.NoRetry)...)
			pass(2 * time.Second)
			st := r.Stats()
			require.Equal(t, []int{3, 7}, []int{st.InFlightCommands, st.QueueCommands})
			require.Equal(t, []int{3 * 22, 7 * 22}, []int{st.InFlightBytes, st.QueueBytes})
			require.Equal(t, 2*time.Second, st.OldestAge)
			require.Equal(t, "running", st.State)
		})
		pass(time.Second)
	})
}
