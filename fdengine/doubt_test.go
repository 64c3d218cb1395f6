package fdengine_test

import (
	"context"
	"errors"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/carry"
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/attempt"
	"github.com/fdengine/fullduplex/internal/testrig/memnet"
	"github.com/fdengine/fullduplex/internal/testrig/scripted"
)

// obstacle is what the replay of a command meets.
type obstacle struct {
	reply      scripted.Action // of the first server, to each replay
	dialsFail  bool            // those of the first engine
	closedPeer bool            // the target of a redirect is closed; otherwise its dials fail
	unrouted   bool            // the Rerouter finds no target
	withdrawn  bool            // the command is withdrawn while the Rerouter runs
}

// ending is how a command in doubt ends, unless its obstacle has failed it before.
type ending struct {
	timeout  time.Duration
	failFast bool
	end      func(p *pair, c *scripted.Cmd, cancel func())
}

func onBoth(f func(r *rig, c *scripted.Cmd)) func(*pair, *scripted.Cmd, func()) {
	return func(p *pair, c *scripted.Cmd, _ func()) {
		f(p.a, c)
		f(p.b, c)
	}
}

// A command that has run and lost its reply stays in doubt, whatever its replay meets, and however it ends.
func TestDoubtOutlivesASecondFault(t *testing.T) {
	moved := scripted.Refuse("MOVED 7 b:1")
	obstacles := map[string]obstacle{
		"failed dials":             {dialsFail: true},
		"final refusal":            {reply: scripted.Refuse("ERR no")},
		"LOADING":                  {reply: scripted.Refuse("LOADING soon")},
		"TRYAGAIN":                 {reply: scripted.Refuse("TRYAGAIN soon")},
		"READONLY":                 {reply: scripted.Refuse("READONLY replica")},
		"cut before it runs":       {reply: scripted.DropBefore()},
		"MOVED to a dead server":   {reply: moved},
		"ASK to a dead server":     {reply: scripted.Refuse("ASK 7 b:1")},
		"MOVED to a closed engine": {reply: moved, closedPeer: true},
		"MOVED to nowhere":         {reply: moved, unrouted: true},
		"MOVED and withdrawn":      {reply: moved, withdrawn: true},
		"late MOVED":               {reply: scripted.Action{Delay: time.Second, Refuse: moved.Refuse}},
		"late LOADING":             {reply: scripted.Action{Delay: time.Second, Refuse: "LOADING soon"}},
	}
	endings := map[string]ending{
		"MaxOutage": {},
		"Timeout":   {timeout: 500 * time.Millisecond},
		"FailFast":  {failFast: true},
		"cancel":    {end: func(_ *pair, _ *scripted.Cmd, cancel func()) { cancel() }},
		"Withdraw":  {end: onBoth(func(r *rig, c *scripted.Cmd) { r.Withdraw(c) })},
		"Close":     {end: onBoth(func(r *rig, _ *scripted.Cmd) { _ = r.Close() })},
		"Shutdown": {end: onBoth(func(r *rig, _ *scripted.Cmd) {
			ctx, cancel := context.WithTimeout(bg, 100*time.Millisecond)
			defer cancel()
			report, _ := r.Shutdown(ctx)
			require.Zero(r.t, report.NotSent)
		})},
	}

	for obstacleName, o := range obstacles {
		t.Run(obstacleName, func(t *testing.T) {
			for endingName, e := range endings {
				for _, async := range []bool{false, true} {
					requireDoubtOutlives(t, o, e, async)
					require.False(t, t.Failed(), "%s, async: %t", endingName, async)
				}
			}
		})
	}
}

func requireDoubtOutlives(t *testing.T, o obstacle, e ending, async bool) {
	var ran atomic.Bool
	server := script{"job": func(send int) scripted.Action {
		if send > 1 {
			return o.reply
		}
		ran.Store(true)
		return scripted.DropAfter()
	}}
	onDial := func(int, *memnet.Conn, *memnet.Conn) error {
		if o.dialsFail && ran.Load() {
			return errors.New("no route")
		}
		return nil
	}
	options := fdengine.Options{MaxOutage: 2 * time.Second}

	twoEngines(t, setup{Server: server.options(), OnDial: onDial, Engine: options}, setup{NoStart: true, Engine: options}, func(t *testing.T, p *pair) {
		if o.closedPeer {
			require.NoError(t, p.b.Close())
		}
		if o.unrouted {
			p.set(func(fdengine.Hint) *fdengine.Engine { return nil })
		}
		require.NoError(t, p.a.Ping(bg))

		ctx, cancel := context.WithCancel(bg)
		defer cancel()
		c, results := scripted.ReplayEcho("job"), &outcomes{}
		c.Traits.Timeout, c.Traits.FailFast = e.timeout, e.failFast
		if o.withdrawn && async {
			p.set(func(fdengine.Hint) *fdengine.Engine {
				p.a.Withdraw(c)
				return p.b.Engine
			})
		}
		if async {
			require.NoError(t, p.a.Submit(ctx, c, results))
		} else {
			go func() { results.Complete(c, p.a.Do(ctx, c)) }()
		}

		pass(500 * time.Millisecond)
		if e.end != nil {
			e.end(p, c, cancel)
		}
		pass(time.Minute)

		err := settledOf(t, results, c)
		require.Equal(t, 1, p.a.server.Executions("job"))
		failsAs(t, err, carry.MaybeExecuted, fdengine.ErrMaybeExecuted)
		require.NotErrorIs(t, err, fdengine.ErrNotSent)
		require.Zero(t, p.a.Stats().NotSent+p.b.Stats().NotSent)
	})
}

// The engine returns a pipeline's commands after a refusal: refused, cut off or unsent. Those that were in
// doubt before stay so.
func TestAHaltedPipelineKeepsItsDoubts(t *testing.T) {
	const tokens = "a b c d e f"
	for name, actions := range map[string]map[string]scripted.Action{
		"LOADING":          {"a": scripted.Refuse("LOADING soon")},
		"READONLY":         {"a": scripted.Refuse("READONLY replica")},
		"BUSY":             {"a": scripted.Refuse("BUSY")},
		"BUSY, then cut":   {"a": scripted.Refuse("BUSY"), "b": scripted.DropBefore()},
		"BUSY, last reply": {"a": scripted.Refuse("BUSY"), "b": scripted.Refuse("ERR Protocol error")},
	} {
		for _, window := range []int{1, 3, 100} {
			bubble(t, setup{Server: firstSends(actions), Engine: fdengine.Options{Window: window}}, func(t *testing.T, r *rig) {
				p := new(attempt.Pipeline)
				for range strings.FieldsSeq(tokens) {
					p.Each = append(p.Each, attempt.State{History: attempt.History{Sends: 1, Charged: 1, Maybe: true}})
				}

				errs := r.pipeline(p, tokens)
				require.Error(t, errs[0])
				for i, err := range errs {
					if ret, ok := err.(*returned); ok {
						require.True(t, ret.History.Maybe)
						ret.Handle.Settle(ret.Err)
						err = ret.Err
					}
					if err != nil {
						require.Equal(t, carry.MaybeExecuted, fdengine.FateOf(err), "%s, window %d, command %d: %v", name, window, i, err)
					}
				}
				p.Release()
			})
		}
	}
}

// A command that is cut off in mid-write behind a refusal did not run this time. That clears no earlier doubt.
func TestAPartlyWrittenCommandOfAHaltedPipelineKeepsItsDoubt(t *testing.T) {
	for maybe, want := range map[bool]carry.Fate{false: carry.NotSent, true: carry.MaybeExecuted} {
		o := setup{Server: firstSends(map[string]scripted.Action{"a": scripted.Refuse("BUSY")})}
		o.OnDial = func(_ int, c, _ *memnet.Conn) error {
			c.Out().StallAt(1000) // within the second command
			return nil
		}
		bubble(t, o, func(t *testing.T, r *rig) {
			large := scripted.ReplayEcho("large")
			large.Args = []string{strings.Repeat("x", 2*memnet.DefaultBuffer)}
			p := &attempt.Pipeline{Context: context.Background(), Each: make([]attempt.State, 2)}
			p.Each[1].History.Maybe = maybe
			time.AfterFunc(time.Second, func() { _ = r.conn(0).Reset() })

			errs := make([]error, 2)
			_ = r.DoBatch(p, []fdengine.Command{scripted.ReplayEcho("a"), large}, errs)
			for _, err := range errs {
				err.(*returned).Handle.Settle(err.(*returned).Err)
			}
			p.Release()

			cut := errs[1].(*returned)
			require.Equal(t, carry.Part, cut.Sent)
			require.Equal(t, want, fdengine.FateOf(cut.Err))
		})
	}
}
