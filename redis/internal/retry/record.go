// Package retry is the recovery path of every Redis call. The engine replays a command after a lost
// shared connection, and retries a single refused one. Every other resend is decided here. A call
// has one [Record], the caller describes each attempt as an [Outcome], and [Decide] returns the
// next action. The caller chooses only where to send next, and in which form.
//
// The package knows no commands, reply codes or connections.
package retry

import (
	"cmp"
	"context"
	"math"
	"time"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/attempt"
	"github.com/fdengine/fullduplex/internal/defaults"
	"github.com/fdengine/fullduplex/pool"
	"github.com/fdengine/fullduplex/redis/internal/failure"
)

// Forever is the MaxOutage of a call that waits without limit.
const Forever time.Duration = math.MaxInt64

// FullBackoff is the value of Record.Doublings that lets the backoff grow to its maximum.
const FullBackoff = math.MaxInt

// Context passes the state of a call to an engine. [Record.Do] allocates one when it needs one.
type Context = attempt.Context

// Policy holds the retry limits that all calls of a client share. It is immutable.
type Policy struct {
	Budget    int
	MaxOutage time.Duration
	Backoff   pool.Backoff
	Closed    <-chan struct{} // closed to interrupt every backoff; may be nil
}

// NewPolicy returns the policy of a client whose engines have the options o.
func NewPolicy(o fdengine.Options) Policy {
	p := Policy{
		Budget: cmp.Or(o.Budget, defaults.Budget), MaxOutage: cmp.Or(o.MaxOutage, defaults.MaxOutage),
		Backoff: pool.Backoff{Min: o.BackoffMin, Max: o.BackoffMax},
	}
	if p.MaxOutage < 0 {
		p.MaxOutage = Forever
	}
	return p
}

// Record is the state of one call across its attempts. It belongs to one goroutine. For a first
// send it needs no allocation and no clock reading, unless the call has a timeout.
type Record struct {
	attempt.State // the deadline, the FailFast flag, the sends so far, and any ASKING to send first

	Class     fdengine.Class
	Budget    int
	MaxOutage time.Duration
	// Doublings is how many times the backoff may double. The default is low, because a server that
	// refuses a command is still reachable.
	Doublings int

	Target    string    // the address in a pending redirect
	Since     time.Time // when the call's outage began; zero if there is none
	GaveUp    bool      // the call has exhausted MaxOutage, so its later commands fail fast
	Discarded bool      // the command has run, but its reply was discarded

	refusal           error // the error reply that the latest backoff was for, if any
	pauses, redirects int
	continued         bool // the call has already started, so the next send must carry its retry state
	policy            *Policy
}

// Begin returns the retry state of a new call, with the limits and the retry class in s.
func (p *Policy) Begin(s fdengine.Spec) Record {
	return Record{
		State: attempt.State{Timeout: max(s.Timeout, 0), FailFast: s.FailFast},
		Class: s.Class, Budget: max(cmp.Or(s.Budget, p.Budget), 0), MaxOutage: p.MaxOutage, Doublings: 4, policy: p,
	}
}

// Start starts the timeouts of the call, unless they are running.
func (r *Record) Start() {
	r.continued = true
	if r.Began.IsZero() {
		r.Began = time.Now()
	}
}

// step records that the call is about to send or wait. It starts the clock only if the call has a
// timeout.
func (r *Record) step() {
	r.continued = true
	if r.Timeout > 0 {
		r.Start()
	}
}

// For returns a record for one part of the call, such as a command of a pipeline or an intermediate
// step. Its timeout counts from the start of the whole call.
func (r *Record) For(s fdengine.Spec) Record {
	r.Start()
	one := r.policy.Begin(s)
	one.Began = r.Began
	one.GaveUp = r.GaveUp
	one.Gated = r.Gated
	one.continued = true
	return one
}

// Deadline returns when the call times out, or the zero time if it has no timeout.
func (r *Record) Deadline() time.Time {
	if r.Timeout <= 0 || r.Began.IsZero() {
		return time.Time{}
	}
	return r.Began.Add(r.Timeout)
}

// Expired reports whether the call's deadline has passed at the given time.
func (r *Record) Expired(now time.Time) bool {
	end := r.Deadline()
	return !end.IsZero() && !now.Before(end)
}

// Served reports whether a blocking command sent at the given time has waited on its server long
// enough to show that the server was working.
func (r *Record) Served(sent time.Time) bool {
	return time.Since(sent) > min(time.Second, r.MaxOutage/2)
}

// FailsFast reports whether the call must not wait for a connection.
func (r *Record) FailsFast() bool { return r.FailFast || r.GaveUp }

// Bound limits ctx by the call's deadline, for a wait outside an engine. Pass the error of that wait
// through [Record.Next] or failure.Timed.
func (r *Record) Bound(ctx context.Context) (context.Context, context.CancelFunc) {
	r.step()
	return failure.Until(ctx, r.Deadline())
}

// TakeAccepted removes and returns r.Accepted. A call of several submissions restores it for the last.
func (r *Record) TakeAccepted() (accepted func()) {
	accepted, r.Accepted = r.Accepted, nil
	return accepted
}

// Submission returns the retry state to pass to an engine with the next send.
func (r *Record) Submission() attempt.State {
	s := r.State
	s.FailFast = r.FailsFast()
	return s
}

// attach returns the context for the next send, which carries the retry state. If the call has not
// started yet, ctx usually stays unchanged, because the engine reads the same limits from the command.
func (r *Record) attach(ctx context.Context) context.Context {
	first := !r.continued
	r.step()
	if !first || r.Accepted != nil {
		ctx = &attempt.Context{Context: ctx, State: r.Submission()}
	}
	r.Gated = true
	return ctx
}

// Do sends the call's command through e.
func (r *Record) Do(ctx context.Context, e *fdengine.Engine, cmd fdengine.Command) error {
	return r.count(e.Do(r.attach(ctx), cmd))
}

// Adopt initializes r for a call whose first send was made without a Record and returned err. began
// is the start of that send, if the call has a timeout. It returns the same error as [Record.Do]
// would have.
func (r *Record) Adopt(began time.Time, err error) error {
	r.Began = began
	r.Gated = true
	r.continued = true
	return r.count(err)
}

// count records in r how often the engine sent the command before it returned err. It returns the
// error of the call.
func (r *Record) count(err error) error {
	failed, ok := err.(*fdengine.CallError)
	if !ok {
		r.Sends++
		return err
	}
	// The engine may have sent the command several times, and the error does not show which of
	// those sends were merely refused. Count all resends against the retry budget, so that it is
	// never exceeded.
	if replays := failed.Sends - r.Sends - 1; failed.Fate == fdengine.MaybeExecuted && replays > 0 {
		r.Maybe, r.Charged = true, min(r.Charged+replays, r.Budget)
	}
	r.Sends = max(r.Sends, failed.Sends)
	return r.Conclude(err)
}

// Submit queues the call's command in e.
func (r *Record) Submit(ctx context.Context, e *fdengine.Engine, cmd fdengine.Command, done fdengine.Completion) error {
	return e.Submit(r.attach(ctx), cmd, done)
}

// DoAuxiliary sends an auxiliary command, such as PING, within the limits of the call.
func (r *Record) DoAuxiliary(ctx context.Context, e *fdengine.Engine, cmd fdengine.Command) error {
	r.step()
	if r.Timeout > 0 || r.FailsFast() {
		ctx = &attempt.Context{Context: ctx, State: attempt.State{Began: r.Began, Timeout: r.Timeout, FailFast: r.FailsFast()}}
	}
	return e.Do(ctx, cmd)
}

// Next applies [Decide] to an attempt and waits if that is the decision. It reports whether another
// attempt follows, and otherwise returns the error of the call.
func (r *Record) Next(ctx context.Context, o Outcome) (again bool, err error) {
	if o.Err == nil {
		return false, nil
	}
	d := r.Apply(ctx, o)
	if d.Action == Wait {
		r.Sleep(ctx, r.PauseEnd(d))
		d = r.Apply(ctx, Outcome{Err: o.Err, Remedy: waited, Sent: notRun})
	}
	return d.Action.Again(), d.Err
}

// Apply calls [Decide] with the current time and the state of ctx, and updates r.
func (r *Record) Apply(ctx context.Context, o Outcome) (d Decision) {
	var now time.Time
	if o.Remedy != None {
		now = time.Now()
		r.step()
	}
	o.Err, o.Canceled = failure.Timed(ctx, o.Err), ctx.Err()
	*r, d = Decide(*r, o, now)
	d.Err = failure.Timed(ctx, d.Err)
	return d
}

// Conclude returns the error of a call whose last attempt has failed with err.
func (r *Record) Conclude(err error) error { return r.Apply(context.Background(), Final(err)).Err }

// PauseEnd returns the time at which the backoff for the Wait decision d ends. It includes jitter.
func (r *Record) PauseEnd(d Decision) time.Time {
	b := r.policy.Backoff
	end := time.Now().Add(b.Pause(0) / 2).Add(b.Pause(d.Doublings)) // their sum can overflow
	if !d.Until.IsZero() && d.Until.Before(end) {
		return d.Until
	}
	return end
}

// Backoff waits before a retry, but not beyond the deadline. earlier is the number of failures
// before the latest one; if it is 0, there is no wait. Backoff is for callers that decide on
// resends themselves.
func (r *Record) Backoff(ctx context.Context, earlier int) {
	if earlier > 0 {
		r.Sleep(ctx, r.PauseEnd(Decision{Doublings: earlier - 1, Until: r.Deadline()}))
	}
}

// Sleep waits until the given time, or until ctx is done or the client is closed.
func (r *Record) Sleep(ctx context.Context, until time.Time) {
	left := time.Until(until)
	if left <= 0 {
		return
	}
	t := time.NewTimer(left)
	defer t.Stop()
	select {
	case <-t.C:
	case <-ctx.Done():
	case <-r.policy.Closed:
	}
}
