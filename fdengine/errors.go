package fdengine

import (
	"errors"
	"fmt"

	"github.com/fdengine/fullduplex/carry"
)

// Classes of errors, for errors.Is. Every error of a command also has a fate: see FateOf.
var (
	ErrClosed        = errors.New("engine closed")
	ErrQueueFull     = errors.New("queue full")                                 // TrySubmit found no room; NotSent
	ErrNotSent       = errors.New("not sent: the server cannot have run it")    // every error of that fate
	ErrMaybeExecuted = errors.New("maybe executed: the server may have run it") // every error of that fate
	ErrBudget        = errors.New("retry budget spent")
	ErrPoisoned      = errors.New("poison command: the connection failed on every attempt, even when it was sent alone") // also ErrBudget
	ErrUnavailable   = errors.New("no usable connection")                                                                // the cause says why
	ErrStreamBroken  = errors.New("stream broken by an earlier failure")
	ErrTooLarge      = errors.New("too large") // a request (NotSent) or a reply (Answered) over its limit
	ErrBroken        = errors.New("engine stopped after an internal fault")
	ErrReentrant     = errors.New("called from a callback or connect hook: would deadlock")
	ErrTimeout       = errors.New("command timed out") // Spec.Timeout, or the deadline of Submit's ctx
)

// Fate and Class are those of package carry, so that few need to import it.
type (
	Fate  = carry.Fate  // whether a command may have run
	Class = carry.Class // whether it may be sent again then
)

const (
	MaybeExecuted = carry.MaybeExecuted
	NotSent       = carry.NotSent
	Answered      = carry.Answered

	NoRetry = carry.NoRetry
	Replay  = carry.Replay
)

// CallError is the error of one command that got no answer of its own. It matches, under errors.Is,
// its class (ErrClosed, ErrBudget, ...), ErrNotSent or ErrMaybeExecuted by its fate, and whatever
// Cause matches.
type CallError struct {
	Fate  carry.Fate
	Sends int   // sends that left this process, refused ones included
	Class error // one of the Err variables above, or nil when only the fate and the cause speak
	Cause error // the transport error, the ctx error, the server's refusal; may be nil
}

func (e *CallError) Error() string {
	s, sends := e.Fate.String(), "sends"
	if e.Sends == 1 {
		sends = "send"
	}
	switch {
	case e.Fate == carry.NotSent && e.Sends > 0:
		s = fmt.Sprintf("%v, %d %s refused", e.Fate, e.Sends, sends)
	case e.Sends > 0:
		s = fmt.Sprintf("%v after %d %s", e.Fate, e.Sends, sends)
	}
	if e.Class != nil {
		s = e.Class.Error() + " (" + s + ")"
	}
	if e.Cause != nil {
		s += ": " + e.Cause.Error()
	}
	return s
}

// Is matches the classes; Cause is reached through Unwrap.
func (e *CallError) Is(target error) bool {
	switch target {
	case ErrNotSent:
		return e.Fate == carry.NotSent
	case ErrMaybeExecuted:
		return e.Fate == carry.MaybeExecuted
	case ErrBudget:
		return e.Class == ErrBudget || e.Class == ErrPoisoned
	}
	return e.Class != nil && e.Class == target
}

func (e *CallError) Unwrap() error { return e.Cause }

// fated is what an error needs to speak of its own fate: CallError by field, a binding's server
// error by method.
type fated interface{ Fate() carry.Fate }

// FateOf says what err proves about its command: the fate of a *CallError, or of an error with a
// Fate() carry.Fate method (a server's error reply: Answered); Answered for nil; for anything else
// the cautious MaybeExecuted.
func FateOf(err error) carry.Fate {
	if err == nil {
		return carry.Answered
	}
	var ce *CallError
	if errors.As(err, &ce) {
		return ce.Fate
	}
	var f fated
	if errors.As(err, &f) {
		return f.Fate()
	}
	return carry.MaybeExecuted
}

// unavailableError is the cause of what ended while there was no connection: cause says what ended
// it (a ctx, a time), dial why there was none.
type unavailableError struct{ cause, dial error }

func (e *unavailableError) Error() string {
	s := fmt.Sprintf("%v: %v", ErrUnavailable, e.dial)
	if e.cause != nil {
		s = e.cause.Error() + ", " + s
	}
	return s
}

func (e *unavailableError) Unwrap() []error {
	all := []error{ErrUnavailable, e.dial}
	if e.cause != nil {
		all = append(all, e.cause)
	}
	return all
}

func notSent(class, cause error) error {
	return &CallError{Fate: carry.NotSent, Class: class, Cause: cause}
}

// answerError gives the error of a decoder its fate. One that speaks for itself stays as it is,
// unless it is a refusal and an earlier send may have run: the refusal of the last send does not
// take that back. It runs methods of the error, which are the decoder's code too.
func answerError(err error, refused, maybe bool, sends int) error {
	if refused && maybe {
		return &CallError{Fate: carry.MaybeExecuted, Sends: sends, Cause: err}
	}
	var f fated
	var ce *CallError
	if errors.As(err, &ce) || errors.As(err, &f) {
		return err
	}
	return &CallError{Fate: carry.Answered, Sends: sends, Cause: err}
}
