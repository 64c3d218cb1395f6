// Package policy decides whether a failed attempt fails over to the next member of a group of
// interchangeable servers or processes. The caller reports the [Result] of each attempt and
// classifies it with a [Reason]; the [Mode] selects which reasons allow a failover.
//
// It is an implementation package, shared by package cluster and the fleet command.
package policy

import (
	"fmt"
	"slices"
)

// Mode is what a user wants to be done after a failure.
type Mode uint8

const (
	SafeOnly Mode = iota // the next member after a failure that it may not have
	Off                  // one attempt
	Always               // the next member after any failure, unless the user ended it or it may have done its work
)

var modes = []string{SafeOnly: "safe-only", Off: "off", Always: "always"}

// String is the name that ParseMode reads.
func (m Mode) String() string { return modes[m] }

// ParseMode reads off, safe-only or always.
func ParseMode(s string) (Mode, error) {
	if i := slices.Index(modes, s); i >= 0 {
		return Mode(i), nil
	}
	return 0, fmt.Errorf("%q is no failover mode: want off, safe-only or always", s)
}

// Kind is what a Reason means for the next member.
type Kind uint8

const (
	Terminal     Kind = iota // it would most likely fare no better
	FailoverSafe             // it may succeed, and trying it does no harm
	Success                  // it is not needed
)

func (k Kind) String() string { return [...]string{"terminal", "failover-safe", "success"}[k] }

// Reason is why an attempt ended as it did. The set is closed, so that logs can be counted and
// nothing is tried again for a reason that nobody has thought about.
type Reason uint8

const (
	Unclassified Reason = iota // nobody recognised the failure
	InvalidRequest
	InvalidCLIUsage
	TaskFailed
	AuthPermanentlyUnusable
	UserInterrupted
	InDoubt // the work may have been done, and must not be done twice

	StartupTimeout // it was ended because it showed no sign of life
	RateLimited
	UpstreamUnreachable
	AuthTemporarilyUnusable
	StartupTransientError
	NotAccepting // the server takes no work now, and took none: it drains, is full or out of memory

	Succeeded
)

var reasons = []string{
	"unclassified", "invalid_request", "invalid_cli_usage", "task_failed", "auth_permanently_unusable", "user_interrupted",
	"in_doubt",
	"startup_timeout", "rate_limited", "upstream_unreachable", "auth_temporarily_unusable", "startup_transient_error",
	"not_accepting",
	"success",
}

func (r Reason) String() string { return reasons[r] }

// Kind is what the reason means for the next member.
func (r Reason) Kind() Kind {
	switch {
	case r == Succeeded:
		return Success
	case r >= StartupTimeout && r < Succeeded:
		return FailoverSafe
	}
	return Terminal
}

// own are the reasons that Classify finds by itself.
var own = []Reason{UserInterrupted, InDoubt, StartupTimeout, Succeeded}

// ParseReason reads the name of a reason that an adapter may give.
func ParseReason(s string) (Reason, error) {
	var names []string
	for i, name := range reasons {
		if slices.Contains(own, Reason(i)) {
			continue
		}
		if name == s {
			return Reason(i), nil
		}
		names = append(names, name)
	}
	return 0, fmt.Errorf("%q is no reason: want one of %q", s, names)
}

// Result is how an attempt ended, as far as it can be told without knowing what was attempted.
type Result struct {
	Err         error // nil: it says that it succeeded
	TimedOut    bool  // it was ended because it showed no sign of life
	Interrupted bool  // the user wanted it to end
	InDoubt     bool  // it failed, and may have done what must not be done twice
}

// Classify is why an attempt ended. word is what an adapter recognised in the failure, Unclassified
// when there is none, or nothing that it is sure of. It only counts where the result leaves the
// question open.
func Classify(r Result, word Reason) Reason {
	switch {
	case r.Err == nil && !r.TimedOut:
		return Succeeded
	case r.Interrupted:
		return UserInterrupted
	case r.TimedOut:
		return StartupTimeout
	case r.InDoubt:
		return InDoubt
	case slices.Contains(own, word):
		return Unclassified
	}
	return word
}

// Next says whether another member may be tried after an attempt that ended for r.
func (m Mode) Next(r Reason) bool {
	switch {
	case m == Off, r == Succeeded, r == UserInterrupted, r == InDoubt:
		return false
	}
	return m == Always || r.Kind() == FailoverSafe
}

// Pool is members that can do the same, numbered from 0 to Size-1.
type Pool struct {
	Size  int
	First int // who is tried first: the one after the last that succeeded
}

// PickNext returns the member to try after those in attempted. ok is false when all were.
func PickNext(p Pool, attempted []int) (member int, ok bool) {
	for i := range p.Size {
		if member = (p.First + i) % p.Size; !slices.Contains(attempted, member) {
			return member, true
		}
	}
	return 0, false
}
