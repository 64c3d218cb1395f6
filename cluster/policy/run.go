package policy

import (
	"context"
	"errors"
)

// Attempt records the result of one try by [Run] on a member of a failover group, such as a server.
type Attempt struct {
	Member int
	Reason Reason
	Err    error // why the attempt failed; nil if it reported no error
}

// End is the reason why [Run] stopped trying one server or process after another.
type End uint8

const (
	TerminalFailure      End = iota // the last attempt's failure does not allow a failover
	PolicyOff                       // the only attempt failed, and failover is turned off
	RecoverableExhausted            // every server or process was tried and failed
	Interrupted                     // the user interrupted the run
	Done                            // the last attempt succeeded
)

func (e End) String() string {
	return [...]string{"terminal_failure", "policy_off", "recoverable_exhausted", "user_interrupted", "success"}[e]
}

// Outcome is the result of [Run].
type Outcome struct {
	End      End
	Attempts []Attempt // in chronological order
}

// Selected returns the index of the member, such as a server, that did the work successfully; ok is
// false if none did. Use it as Pool.First next time, so as not to start with one that failed.
func (o Outcome) Selected() (member int, ok bool) {
	if o.End != Done {
		return 0, false
	}
	return o.Attempts[len(o.Attempts)-1].Member, true
}

// ErrNoMembers is returned by [Run] if it has no server or process to try: Pool.Size is 0.
var ErrNoMembers = errors.New("the pool has no members")

// Run gives a piece of work to the members of the failover group p, such as servers, one after
// another. It stops when one succeeds, when all have failed, or after a kind of failure that the
// failover policy m does not allow to be retried elsewhere.
//
// The try function makes one attempt on the given member and blocks until it finishes. It returns:
//   - the Result of the attempt
//   - a Reason that diagnoses a failure; [Classify] uses it unless the Result itself shows the
//     cause, such as a timeout
//   - an error only if a configuration problem kept the attempt from starting; Run then stops and
//     returns that error with the earlier attempts
//
// onAttempt, if not nil, is called after each attempt. Cancellation of ctx counts as an interrupt
// by the user: no further attempt is started.
func Run(ctx context.Context, p Pool, m Mode,
	try func(member int) (Result, Reason, error), onAttempt func(Attempt),
) (o Outcome, err error) {
	if p.Size == 0 {
		return o, ErrNoMembers
	}
	var attempted []int
	for {
		if ctx.Err() != nil {
			o.End = Interrupted
			return o, nil
		}
		member, ok := PickNext(p, attempted)
		if !ok {
			o.End = RecoverableExhausted
			return o, nil
		}
		result, recognised, err := try(member)
		if err != nil {
			return o, err
		}
		result.Interrupted = result.Interrupted || ctx.Err() != nil
		a := Attempt{member, Classify(result, recognised), result.Err}
		attempted = append(attempted, member)
		o.Attempts = append(o.Attempts, a)
		if onAttempt != nil {
			onAttempt(a)
		}
		if !m.Next(a.Reason) {
			o.End = endFor(m, a.Reason)
			return o, nil
		}
	}
}

// endFor returns why Run stops after an attempt that ended for reason r: the work succeeded, the
// user interrupted it, mode m turns failover off, or the failure rules out trying another server.
func endFor(m Mode, r Reason) End {
	switch {
	case r == Succeeded:
		return Done
	case r == UserInterrupted:
		return Interrupted
	case m == Off:
		return PolicyOff
	}
	return TerminalFailure
}
