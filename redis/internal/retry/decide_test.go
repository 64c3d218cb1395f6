package retry

import (
	"context"
	"errors"
	"io"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"

	"github.com/fdengine/fullduplex/carry"
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/memnet"
	"github.com/fdengine/fullduplex/internal/testrig/scripted"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

var (
	errBusy   = &fdengine.CallError{Fate: fdengine.Answered, Cause: errors.New("BUSY")}
	errLost   = &fdengine.CallError{Fate: fdengine.MaybeExecuted, Cause: io.EOF}
	errUnsent = &fdengine.CallError{Fate: fdengine.NotSent, Class: fdengine.ErrUnavailable}

	busy      = NotRun(errBusy, Later)
	moved     = Redirected(errBusy, fdengine.Hint{Addr: "other:1"})
	otherForm = NotRun(errBusy, Replace)
	lost      = Outcome{Err: errLost, Remedy: Again}
	cutShort  = Outcome{Err: errUnsent, Remedy: Again, Sent: carry.Part}
	discarded = Outcome{Err: errBusy, Remedy: Again, Sent: notRun, Discarded: true}
	served    = Outcome{Err: errBusy, Remedy: Later, Sent: notRun, Served: true}
	canceled  = Outcome{Err: errBusy, Remedy: Later, Sent: notRun, Canceled: context.Canceled}
)

func TestDecide(t *testing.T) {
	const notSent, maybe, answered = fdengine.NotSent, fdengine.MaybeExecuted, fdengine.Answered
	replay := fdengine.Spec{Class: fdengine.Replay, Budget: 2}
	timed := fdengine.Spec{Class: fdengine.Replay, Timeout: 1500 * time.Millisecond}
	// The attempts end a second apart, and MaxOutage is three seconds.
	for name, tc := range map[string]struct {
		spec     fdengine.Spec
		attempts []Outcome
		actions  []Action
		fate     fdengine.Fate
		class    error
	}{
		"success":                      {attempts: []Outcome{busy, {}}, actions: []Action{Wait, Deliver}, fate: answered},
		"error reply":                  {attempts: []Outcome{otherForm, Final(errBusy)}, actions: []Action{Resend, Deliver}, fate: answered},
		"NoRetry is lost":              {attempts: []Outcome{lost}, actions: []Action{Fail}, fate: maybe},
		"NoRetry is written in part":   {attempts: []Outcome{cutShort, cutShort, cutShort, cutShort}, actions: []Action{Resend, Resend, Resend, Fail}, fate: notSent},
		"budget":                       {replay, []Outcome{lost, moved, lost, lost}, []Action{Resend, Redirect, Resend, Fail}, maybe, io.EOF},
		"no budget":                    {fdengine.Spec{Class: fdengine.Replay, Budget: -1}, []Outcome{busy, lost}, []Action{Wait, Fail}, maybe, nil},
		"MaxOutage":                    {attempts: []Outcome{busy, busy, busy, busy}, actions: []Action{Wait, Wait, Wait, Deliver}, fate: answered},
		"MaxOutage after a lost send":  {replay, []Outcome{lost, busy, busy, busy, busy}, []Action{Resend, Wait, Wait, Wait, Fail}, maybe, nil},
		"a served call starts afresh":  {attempts: []Outcome{busy, busy, busy, served, busy, {}}, actions: []Action{Wait, Wait, Wait, Wait, Wait, Deliver}, fate: answered},
		"redirects in a circle":        {attempts: []Outcome{moved, moved, moved, moved}, actions: []Action{Redirect, Redirect, Wait, Deliver}, fate: answered},
		"timeout":                      {timed, []Outcome{busy, busy}, []Action{Wait, Fail}, notSent, fdengine.ErrTimeout},
		"timeout before another form":  {timed, []Outcome{moved, otherForm}, []Action{Redirect, Fail}, notSent, context.DeadlineExceeded},
		"timeout after a lost send":    {timed, []Outcome{busy, lost}, []Action{Wait, Fail}, maybe, fdengine.ErrTimeout},
		"cancel":                       {attempts: []Outcome{canceled}, actions: []Action{Fail}, fate: notSent, class: context.Canceled},
		"unsent after a lost send":     {replay, []Outcome{lost, Final(errUnsent)}, []Action{Resend, Fail}, maybe, fdengine.ErrUnavailable},
		"unsent after a useless reply": {replay, []Outcome{discarded, Final(errUnsent)}, []Action{Resend, Fail}, maybe, fdengine.ErrUnavailable},
		"useless replies are free":     {fdengine.Spec{Budget: -1}, []Outcome{discarded, discarded, Final(errBusy)}, []Action{Resend, Resend, Deliver}, answered, nil},
	} {
		t.Run(name, func(t *testing.T) {
			policy := NewPolicy(fdengine.Options{MaxOutage: 3 * time.Second})
			r, now := policy.Begin(tc.spec), time.Unix(1, 0)
			r.Began = now
			var d Decision
			var actions []Action
			for _, o := range tc.attempts {
				now = now.Add(time.Second)
				r, d = Decide(r, o, now)
				actions = append(actions, d.Action)
			}
			require.Equal(t, tc.actions, actions)
			require.Equal(t, tc.fate, fdengine.FateOf(d.Err), "%v", d.Err)
			require.Equal(t, tc.fate == notSent, errors.Is(d.Err, fdengine.ErrNotSent))
			if tc.class != nil {
				require.ErrorIs(t, d.Err, tc.class)
			}
		})
	}
}

func TestRedirectIsPendingUntilARefusal(t *testing.T) {
	policy := NewPolicy(fdengine.Options{})
	r := policy.Begin(fdengine.Spec{})
	for _, step := range []struct {
		o      Outcome
		target string
	}{{moved, "other:1"}, {otherForm, "other:1"}, {busy, ""}} {
		r, _ = Decide(r, step.o, time.Unix(1, 0))
		require.Equal(t, step.target, r.Target)
	}
}

func TestCallWaitsOutOneOutage(t *testing.T) {
	policy := NewPolicy(fdengine.Options{})
	fast, call := policy.Begin(fdengine.Spec{FailFast: true}), policy.Begin(fdengine.Spec{})
	require.Error(t, errors.Join(fast.Conclude(errUnsent), call.Conclude(errUnsent)))
	require.False(t, fast.GaveUp, "it has not waited")
	later := call.For(fdengine.Spec{})
	require.True(t, later.Submission().FailFast)
	require.Equal(t, Redirect, later.Apply(t.Context(), moved).Action)
	require.Equal(t, Deliver, later.Apply(t.Context(), busy).Action)
}

func TestNextStopsAtEarliestLimit(t *testing.T) {
	for want, tc := range map[error]struct {
		maxOutage, timeout, cancel time.Duration
	}{
		errBusy:             {time.Second, 0, time.Hour},
		fdengine.ErrTimeout: {-1, time.Second, time.Hour},
		context.Canceled:    {0, time.Hour, time.Second},
	} {
		synctest.Test(t, func(t *testing.T) {
			ctx, cancel := context.WithCancel(t.Context())
			defer time.AfterFunc(tc.cancel, cancel).Stop()
			policy := NewPolicy(fdengine.Options{MaxOutage: tc.maxOutage})
			r, began := policy.Begin(fdengine.Spec{Timeout: tc.timeout}), time.Now()
			again, err := true, error(nil)
			for again {
				again, err = r.Next(ctx, busy)
			}
			require.ErrorIs(t, err, want)
			require.Equal(t, time.Second, time.Since(began))
		})
	}
}

func TestSendsShareTheLimitsOfTheCall(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server := scripted.New(scripted.Options{Script: func(_ *scripted.ServerConn, req scripted.Request) scripted.Action {
			switch {
			case req.Token() == "slow":
				return scripted.Delay(60 * time.Millisecond)
			case req.Attempt == 3:
				return scripted.Refuse("ERR try another form")
			}
			return scripted.DropAfter()
		}})
		defer server.Close()
		var network memnet.Network
		l, err := network.Listen("server")
		require.NoError(t, err)
		server.Serve(l)
		leaser := scripted.NewLeaser(func(ctx context.Context) (net.Conn, error) { return network.Dial(ctx, "", "server") })
		defer leaser.Close()
		e, err := fdengine.New(fdengine.Options{Protocol: scripted.NewProtocol, Leaser: leaser})
		require.NoError(t, err)
		defer func() { _ = e.Close(); <-e.Done() }()
		ctx, policy := t.Context(), NewPolicy(fdengine.Options{})

		r := policy.Begin(fdengine.Spec{Class: fdengine.Replay})
		again, _ := r.Next(ctx, NotRun(r.Do(ctx, e, scripted.ReplayEcho("lost")), Again))
		require.True(t, again)
		require.ErrorIs(t, r.Do(ctx, e, scripted.ReplayEcho("lost")), fdengine.ErrBudget)
		require.Len(t, server.Order(), 1+policy.Budget)

		r = policy.Begin(fdengine.Spec{Timeout: 100 * time.Millisecond})
		require.NoError(t, r.DoAuxiliary(ctx, e, scripted.Echo("slow")))
		require.ErrorIs(t, r.Do(ctx, e, scripted.Echo("slow")), fdengine.ErrTimeout)
		bound, cancel := r.Bound(ctx)
		defer cancel()
		require.Equal(t, fdengine.ErrTimeout, context.Cause(bound))
	})
}
