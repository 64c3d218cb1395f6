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

// Mode selects which failures cause a failover, that is, another attempt on the next of several
// interchangeable servers or processes.
type Mode uint8

const (
	SafeOnly Mode = iota // try the next server only if that is harmless and may help (FailoverSafe)
	Off                  // never fail over: make a single attempt
	Always               // fail over after any failure except UserInterrupted and InDoubt
)

var modes = []string{SafeOnly: "safe-only", Off: "off", Always: "always"}

// String returns the mode's name, as accepted by [ParseMode].
func (m Mode) String() string { return modes[m] }

// ParseMode parses a setting for when to try the next server after a failure: "off" (never),
// "safe-only" (if that is known to be harmless and may help) or "always" (unless the user
// interrupted the work or it may already have been done).
func ParseMode(s string) (Mode, error) {
	if i := slices.Index(modes, s); i >= 0 {
		return Mode(i), nil
	}
	return 0, fmt.Errorf("%q is no failover mode: want off, safe-only or always", s)
}

// Kind classifies the outcome of one attempt, such as a request to one of several equivalent
// servers: it succeeded, it failed but another server may be tried, or it failed for good.
type Kind uint8

const (
	Terminal     Kind = iota // a failure; another server would probably fail too, or must not be tried
	FailoverSafe             // a failure; another server may succeed, and trying one is harmless
	Success                  // the attempt succeeded, so no failover is needed
)

func (k Kind) String() string { return [...]string{"terminal", "failover-safe", "success"}[k] }

// Reason classifies the outcome of an attempt. The set of reasons is fixed, so that log entries can
// be counted by reason and an unforeseen failure is never considered safe to retry.
type Reason uint8

const (
	Unclassified Reason = iota // the failure was not recognised
	InvalidRequest
	InvalidCLIUsage
	TaskFailed
	AuthPermanentlyUnusable
	UserInterrupted
	InDoubt // the work may have been done, and must not be repeated

	StartupTimeout // the attempt was aborted because it showed no activity in time
	RateLimited
	UpstreamUnreachable
	AuthTemporarilyUnusable
	StartupTransientError
	NotAccepting // the server rejected the work: it is draining, full or out of memory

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

// Kind reports whether an attempt that ended for reason r succeeded, failed in a way that makes it
// safe to try the next server, or failed for good.
func (r Reason) Kind() Kind {
	switch {
	case r == Succeeded:
		return Success
	case r >= StartupTimeout && r < Succeeded:
		return FailoverSafe
	}
	return Terminal
}

// builtinReasons are the reasons that only the Classify function may assign, based on the fields of
// a Result. Callers cannot supply them when they classify an error themselves.
var builtinReasons = []Reason{UserInterrupted, InDoubt, StartupTimeout, Succeeded}

// ParseReason returns the Reason with the name s, such as "rate_limited", for callers that classify
// errors themselves. It rejects the names of UserInterrupted, InDoubt, StartupTimeout and
// Succeeded, which only [Classify] assigns.
func ParseReason(s string) (Reason, error) {
	var names []string
	for i, name := range reasons {
		if slices.Contains(builtinReasons, Reason(i)) {
			continue
		}
		if name == s {
			return Reason(i), nil
		}
		names = append(names, name)
	}
	return 0, fmt.Errorf("%q is no reason: want one of %q", s, names)
}

// Result describes how one attempt on a server or process ended, in terms that apply to any
// protocol or program. [Classify] converts it to a Reason.
type Result struct {
	// Err is the error that the server or process failed with, or nil if it reported success.
	Err error
	// TimedOut is set if the caller gave up because the server or process showed no sign of life,
	// such as a reply or any output, within the time allowed for it to start.
	TimedOut bool
	// Interrupted is set if the user stopped the work, by Ctrl-C or by canceling the context of
	// [Run]. No other server or process is tried then.
	Interrupted bool
	InDoubt     bool // the attempt failed, but may have done work that must not be repeated
}

// Classify returns the reason for the outcome of an attempt. It looks at r first, which shows
// whether the attempt succeeded, was interrupted, timed out, or may have done work that must not be
// repeated. Each of those has its own reason.
//
// For any other failure it returns its second argument, the caller's own diagnosis of the error,
// such as RateLimited. Pass Unclassified if there is none.
func Classify(r Result, recognised Reason) Reason {
	switch {
	case r.Err == nil && !r.TimedOut:
		return Succeeded
	case r.Interrupted:
		return UserInterrupted
	case r.TimedOut:
		return StartupTimeout
	case r.InDoubt:
		return InDoubt
	case slices.Contains(builtinReasons, recognised):
		return Unclassified
	}
	return recognised
}

// Next reports whether mode m allows giving the work to the next server or process, after the
// attempt on the previous one ended for reason r.
func (m Mode) Next(r Reason) bool {
	switch {
	case m == Off, r == Succeeded, r == UserInterrupted, r == InDoubt:
		return false
	}
	return m == Always || r.Kind() == FailoverSafe
}

// Pool describes a group of interchangeable servers or programs, any of which can do a piece of
// work if another fails. These members are numbered from 0 to Size-1. It is not a connection pool.
type Pool struct {
	Size  int
	First int // index of the server or program to try first
}

// PickNext chooses which member of a failover group, such as a server, to try next. It goes round
// the group from p.First, and skips the indexes in attempted, which were already tried for this
// piece of work. ok is false if none is left.
func PickNext(p Pool, attempted []int) (member int, ok bool) {
	for i := range p.Size {
		member = (p.First + i) % p.Size
		if !slices.Contains(attempted, member) {
			return member, true
		}
	}
	return 0, false
}
