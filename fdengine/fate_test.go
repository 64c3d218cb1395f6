package fdengine_test

import (
	"errors"
	"fmt"
	"io"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/carry"
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/memnet"
	"github.com/fdengine/fullduplex/internal/testrig/scripted"
)

var (
	errUnsent  error = &fdengine.CallError{Fate: carry.NotSent, Class: fdengine.ErrClosed}
	errInDoubt error = &fdengine.CallError{Fate: carry.MaybeExecuted, Cause: io.EOF}
)

// answeredWrapper has a Fate method, and wraps another error.
type answeredWrapper struct{ error }

func (answeredWrapper) Fate() carry.Fate { return carry.Answered }
func (w answeredWrapper) Unwrap() error  { return w.error }

// onlyAs exposes another error through an As method.
type onlyAs struct{ error }

func (w onlyAs) As(target any) bool { return errors.As(w.error, target) }

// statesFate has a Fate method that returns the given fate.
type statesFate carry.Fate

func (statesFate) Error() string      { return "states its fate" }
func (f statesFate) Fate() carry.Fate { return carry.Fate(f) }

// answeredAs has a Fate method, and exposes another error through an As method.
type answeredAs struct{ onlyAs }

func (answeredAs) Fate() carry.Fate { return carry.Answered }

// joinWithAs is a join with an As method, as some libraries have.
type joinWithAs []error

func (j joinWithAs) Error() string      { return errors.Join(j...).Error() }
func (j joinWithAs) Unwrap() []error    { return j }
func (j joinWithAs) As(target any) bool { return errors.As(errors.Join(j...), target) }

func TestFateOfChainsAndJoins(t *testing.T) {
	answered := &scripted.ServerError{Line: "ERR"}
	for want, errs := range map[carry.Fate][]error{
		carry.NotSent: {
			errors.Join(errUnsent, errUnsent),
			fmt.Errorf("%w: %w", io.EOF, errUnsent),
			errors.Join(errors.Join(io.EOF, io.EOF), errUnsent),
			&fdengine.CallError{Fate: carry.NotSent, Cause: errors.Join(answered, errInDoubt)},
			answeredWrapper{errUnsent},
			onlyAs{errUnsent},
			answeredAs{onlyAs{errUnsent}},
			answeredWrapper{errors.Join(errUnsent, statesFate(carry.NotSent))},
			joinWithAs{errUnsent, io.EOF},
		},
		carry.Answered: {
			errors.Join(answered, io.EOF, &fdengine.CallError{Fate: carry.Answered}),
			answeredWrapper{errors.Join(io.EOF, io.EOF)},
			onlyAs{answered},
			answeredWrapper{statesFate(carry.NotSent)},
			answeredAs{onlyAs{statesFate(carry.NotSent)}},
		},
		carry.MaybeExecuted: {
			errors.Join(errUnsent, errInDoubt),
			errors.Join(errInDoubt, errUnsent),
			errors.Join(errUnsent, answered),
			errors.Join(errUnsent, answered, errUnsent),
			joinWithAs{errUnsent, errInDoubt},
			onlyAs{io.EOF},
			errors.Join(io.EOF, fdengine.ErrNotSent),
			fmt.Errorf("while: %w", errors.Join(errUnsent, errors.Join(errUnsent, answered))),
		},
	} {
		for _, err := range errs {
			require.Equal(t, want, fdengine.FateOf(err), "%v", err)
		}
	}
	require.ErrorIs(t, errors.Join(errUnsent, errInDoubt), fdengine.ErrNotSent)
}

// hasOnlyFate requires that FateOf and errors.Is agree on the fate of err.
func hasOnlyFate(t *testing.T, err error, fate carry.Fate) {
	t.Helper()
	failsAs(t, err, fate)
	require.Equal(t, fate == carry.NotSent, errors.Is(err, fdengine.ErrNotSent), "%v", err)
	require.Equal(t, fate == carry.MaybeExecuted, errors.Is(err, fdengine.ErrMaybeExecuted), "%v", err)
}

func TestCauseLendsNoFate(t *testing.T) {
	for _, cause := range []error{errUnsent, errInDoubt, fdengine.ErrNotSent, errors.Join(errUnsent, errInDoubt)} {
		err := cause
		for i := range 60 { // matching must not take exponential time
			fate := carry.Fate((i + 1) / 2 % 3)
			err = &fdengine.CallError{Fate: fate, Cause: fmt.Errorf("hook: %w", err)}
			hasOnlyFate(t, err, fate)
			require.Equal(t, errors.Is(cause, io.EOF), errors.Is(err, io.EOF))
		}
	}
}

func TestUserCodeLendsNoFate(t *testing.T) {
	o := setup{Server: script{"ran": first(1, scripted.DropAfter())}.options(), Engine: fdengine.Options{MaxOutage: time.Second}}
	o.OnDial = func(n int, _, _ *memnet.Conn) error {
		if n > 2 {
			return errors.Join(errUnsent, errInDoubt)
		}
		return nil
	}
	bubble(t, o, func(t *testing.T, r *rig) {
		hasOnlyFate(t, r.Do(bg, &scripted.Cmd{Token: "returns", DecodeErr: errUnsent}), carry.Answered)
		hasOnlyFate(t, r.Do(bg, &scripted.Cmd{Token: "panics", OnDecode: func(fdengine.Reply) { panic(errUnsent) }}), carry.Answered)
		pass(ms)
		hasOnlyFate(t, r.Do(bg, scripted.ReplayEcho("ran")), carry.MaybeExecuted)
		hasOnlyFate(t, r.Do(bg, scripted.Echo("waits")), carry.NotSent)
	})
}

// borrower is a command whose decoder returns the error of a call that was not sent.
type borrower struct{ fdengine.Command }

func (borrower) DecodeReply(fdengine.Reply) error { return errUnsent }

func TestDecoderReportsNotSentOnlyIfTheVerdictAgrees(t *testing.T) {
	o := setup{Server: script{"failed": always(scripted.Refuse("ERR halfway")), "refused": always(scripted.Refuse("BUSY"))}.options()}
	bubble(t, o, func(t *testing.T, r *rig) {
		failed := borrower{scripted.Echo("failed")}
		hasOnlyFate(t, r.Do(bg, failed), carry.Answered)
		hasOnlyFate(t, r.DoBatch(bg, []fdengine.Command{failed, failed}, nil), carry.Answered)
		hasOnlyFate(t, r.Stream().Do(bg, borrower{scripted.Echo("refused")}), carry.NotSent)
	})
}

// A decoder knows only its own reply, which need not be an error, so it cannot clear an earlier send.
func TestDecoderCannotClearAnEarlierSend(t *testing.T) {
	bubble(t, setup{Server: script{"a": first(1, scripted.DropAfter())}.options()}, func(t *testing.T, r *rig) {
		notRun := func([]byte, bool) fdengine.Verdict { return fdengine.Verdict{Ran: fdengine.RanNo} }
		cmd := &scripted.JudgingCmd{Cmd: *scripted.ReplayEcho("a"), Judge: notRun}
		cmd.DecodeErr = errUnsent
		hasOnlyFate(t, r.Do(bg, cmd), carry.MaybeExecuted)
	})
}

// A resend that is cut before it can run does not clear the send before it.
func TestPartialResendKeepsTheDoubt(t *testing.T) {
	o := setup{Server: script{"large": first(1, scripted.DropAfter())}.options()}
	o.OnDial = func(n int, c, _ *memnet.Conn) error {
		if n == 2 {
			c.Out().StallAt(1000) // behind the handshake
		}
		return nil
	}
	bubble(t, o, func(t *testing.T, r *rig) {
		done := &outcomes{}
		large := scripted.ReplayEcho("large")
		large.Args = []string{strings.Repeat("x", 2*memnet.DefaultBuffer)}
		large.Traits.Budget = 1
		submitAll(t, r, done, large)
		pass(time.Second)
		require.Positive(t, r.conn(1).Out().Buffered())

		require.NoError(t, r.conn(1).Reset())
		pass(time.Second)
		failed(t, done, large, carry.MaybeExecuted, fdengine.ErrMaybeExecuted)
		require.Equal(t, 1, r.server.Executions("large"))
	})
}

// A cause that claims another fate loses only that claim.
func TestCauseOfAnotherFateStaysInspectable(t *testing.T) {
	refusal := &scripted.ServerError{Line: "ERR"}
	for _, claim := range []error{fdengine.ErrNotSent, fdengine.ErrMaybeExecuted} {
		cause := errors.Join(claim, refusal)
		err := &fdengine.CallError{Fate: carry.Answered, Cause: cause}
		hasOnlyFate(t, err, carry.Answered)
		require.ErrorIs(t, err, refusal)
		require.ErrorAs(t, err, new(*scripted.ServerError))
		require.EqualError(t, err.Unwrap(), cause.Error())
	}

	for _, cause := range []error{errUnsent, errInDoubt, io.EOF} {
		err := &fdengine.CallError{Fate: fdengine.FateOf(cause), Cause: cause}
		require.Equal(t, cause, err.Unwrap(), "a cause that agrees is not wrapped")
	}
}

// A decoder's error keeps a fate that it states, unless the engine knows better. FateOf and errors.Is agree.
func TestFateOfADecodersError(t *testing.T) {
	for _, c := range []struct {
		decoder           error
		firstSend, resent carry.Fate
	}{
		{io.EOF, carry.Answered, carry.Answered},
		{statesFate(carry.NotSent), carry.NotSent, carry.MaybeExecuted},
		{errUnsent, carry.Answered, carry.Answered},
		{onlyAs{errUnsent}, carry.Answered, carry.Answered},
		{errInDoubt, carry.MaybeExecuted, carry.MaybeExecuted},
		{answeredWrapper{fdengine.ErrNotSent}, carry.Answered, carry.Answered},
	} {
		bubble(t, setup{Server: script{"resent": first(1, scripted.DropAfter())}.options()}, func(t *testing.T, r *rig) {
			for token, want := range map[string]carry.Fate{"first": c.firstSend, "resent": c.resent} {
				err := r.Do(bg, &scripted.Cmd{Token: token, DecodeErr: c.decoder, Traits: fdengine.Spec{Class: carry.Replay}})
				failsAs(t, err, want, c.decoder)
				require.False(t, want != carry.NotSent && errors.Is(err, fdengine.ErrNotSent), "%v", err)
			}
		})
	}
}
