package fdengine

import (
	"errors"
	"slices"
)

// FateOf reports whether the command that returned err may have been executed. A nil error gives
// [Answered]. A [*CallError], or else any error with a Fate method, gives the fate that it carries,
// also if it is wrapped. Any other error gives [MaybeExecuted], and so does the bare value [ErrNotSent].
//
// Joined errors give the fate on which they agree, and otherwise MaybeExecuted. Those without a fate
// are ignored. [errors.Is] still matches any of them, so a join can match ErrNotSent although one of
// its commands ran.
func FateOf(err error) Fate {
	if err == nil {
		return Answered
	}
	fate, _ := findFate(err)
	return fate
}

// fated is an error that knows whether its command was executed, such as a server's error reply.
type fated interface{ Fate() Fate }

// fateSource says where an error states its fate. In a chain of errors, a higher source wins, and
// of equal ones the outermost.
type fateSource uint8

const (
	noFate fateSource = iota
	fromMethod
	fromCallError
)

// findFate returns the fate of err, or MaybeExecuted and noFate.
func findFate(err error) (Fate, fateSource) {
	fate, source := ownFate(err)
	if source == fromCallError {
		return fate, source
	}

	inner := MaybeExecuted
	innerSource := noFate
	switch wrapper := err.(type) {
	case interface{ Unwrap() error }:
		inner, innerSource = findFate(wrapper.Unwrap())
	case interface{ Unwrap() []error }:
		inner, innerSource = jointFate(wrapper.Unwrap())
	}

	if innerSource > source {
		return inner, innerSource
	}
	return fate, source
}

// ownFate is findFate without unwrapping. Like errors.As, it honors an As method, except that of a
// join, which would report only one branch.
func ownFate(err error) (Fate, fateSource) {
	if call, ok := err.(*CallError); ok {
		return call.Fate, fromCallError
	}

	stated, _ := err.(fated)
	_, isJoin := err.(interface{ Unwrap() []error })
	if custom, ok := err.(interface{ As(any) bool }); ok && !isJoin {
		var call *CallError
		if custom.As(&call) {
			return call.Fate, fromCallError
		}

		var exposed fated
		if stated == nil && custom.As(&exposed) {
			stated = exposed
		}
	}

	if stated != nil {
		return stated.Fate(), fromMethod
	}
	return MaybeExecuted, noFate
}

// jointFate is findFate for the branches of a join.
func jointFate(branches []error) (Fate, fateSource) {
	joint := MaybeExecuted
	highest := noFate
	for _, branch := range branches {
		fate, source := findFate(branch)
		switch {
		case source == noFate:
		case highest == noFate:
			joint = fate
		case fate != joint:
			joint = MaybeExecuted
		}
		highest = max(highest, source)
	}
	return joint, highest
}

// claimsOtherFate reports whether err matches ErrNotSent or ErrMaybeExecuted, contrary to fate.
func claimsOtherFate(err error, fate Fate) bool {
	claimsNotSent := fate != NotSent && claims(err, ErrNotSent)
	claimsDoubt := fate != MaybeExecuted && claims(err, ErrMaybeExecuted)
	return claimsNotSent || claimsDoubt
}

// claims is errors.Is for ErrNotSent and ErrMaybeExecuted. It stops at a CallError, whose Unwrap calls
// claims again: with errors.Is, nested CallErrors would take exponential time.
func claims(err, sentinel error) bool {
	if custom, ok := err.(interface{ Is(error) bool }); ok && custom.Is(sentinel) {
		return true
	}

	switch wrapper := err.(type) {
	case *CallError:
		return false
	case interface{ Unwrap() error }:
		return claims(wrapper.Unwrap(), sentinel)
	case interface{ Unwrap() []error }:
		return slices.ContainsFunc(wrapper.Unwrap(), func(branch error) bool { return claims(branch, sentinel) })
	}
	return err == sentinel
}

// withoutFate hides ErrNotSent and ErrMaybeExecuted from errors.Is, and leaves all other matches intact.
type withoutFate struct{ err error }

func (e withoutFate) Error() string { return e.err.Error() }

func (e withoutFate) Is(target error) bool {
	return target != ErrNotSent && target != ErrMaybeExecuted && errors.Is(e.err, target)
}

func (e withoutFate) As(target any) bool { return errors.As(e.err, target) }

// answer is what the engine knows about a reply that it passes to DecodeReply.
type answer struct {
	refused bool // it is an error reply
	notRun  bool // its verdict proves that the server did not run this send
}

// answerError wraps an error from DecodeReply so that FateOf can tell whether the command ran. maybe says
// that an earlier send may have run. sends only fills in CallError.Sends. The methods of err are user
// code, so answerError may panic.
func answerError(err error, a answer, maybe bool, sends int) error {
	fate, source := findFate(err)

	// If the server has run this command, such an error is that of a call that the decoder made.
	borrowed := fate == NotSent && source == fromCallError && !a.notRun
	if borrowed {
		fate = Answered
		source = noFate
	}

	notRunNow := a.refused || fate == NotSent
	switch {
	case notRunNow && maybe:
		fate = MaybeExecuted
	case source == noFate:
		fate = Answered
	case !claimsOtherFate(err, fate):
		return err
	}
	return &CallError{Fate: fate, Sends: sends, Cause: err}
}
