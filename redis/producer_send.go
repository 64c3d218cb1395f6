package redis

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/growth"
	"github.com/fdengine/fullduplex/internal/lanetrace"
	"github.com/fdengine/fullduplex/internal/parts"
	"github.com/fdengine/fullduplex/internal/proxycode"
	"github.com/fdengine/fullduplex/pool"
	"github.com/fdengine/fullduplex/proto/resp"
	"github.com/fdengine/fullduplex/redis/internal/batcher"
	"github.com/fdengine/fullduplex/redis/internal/failure"
	"github.com/fdengine/fullduplex/redis/internal/groupwait"
	"github.com/fdengine/fullduplex/redis/internal/lane"
	"github.com/fdengine/fullduplex/redis/internal/retry"
)

// sender sends the batches of one producer. The engine retries each attempt across connections and
// redirects. The sender makes a further attempt if the engine cannot retry or has given up; see
// lane.Decide and keepsWaiting.
type sender struct {
	client  *core
	hooks   *hooks          // the interceptors and tracer; may be nil
	options ProducerOptions // with the defaults filled in
	verb    lane.Verb
	key     []byte
	first   string      // for a stream: the XADD argument that follows the key
	script  lane.Script // for a ScriptProducer: the user's script
	maxJob  int         // size limit of a job in bytes, as counted by batcher.Size
	queue   *batcher.Queue
	trace   lanetrace.Tracer // set before the first job; usually nil
	laneTTL time.Duration    // what trace asks for; 0 for the default
	growth  *growth.Limit    // nil without ProducerOptions.GrowBatches
	limit   *parts.Limit     // nil unless trace asks for batches in parts
	stored  func()           // see batchhook.Set; usually nil
	// lanes holds the deduplication state of each worker, which owns its element until the queue is
	// done. An element is nil until its first use.
	lanes []*lane.Lane

	succeeded   atomic.Pointer[time.Time] // when a batch last succeeded
	fastRefused atomic.Pointer[time.Time] // when pushing a batch in a transaction last failed
	lastErr     atomic.Pointer[error]     // the error of the last attempt; nil if it succeeded
	loss        atomic.Pointer[LossError] // the loss that stopped the producer; set only with StopOnFailure
	reached     atomic.Bool               // a deduplication key was created, so the server was reached
	deleted     atomic.Bool               // a Shutdown has already tried to delete the deduplication keys

	counts ProducerStats // guarded by the lock of client.producers
}

const (
	// maxVanished is how many newly created deduplication keys in a row may vanish from the server
	// before the producer gives up.
	maxVanished = 8
	// deleteTimeout is the timeout for deleting a producer's deduplication keys.
	deleteTimeout = time.Second
)

// Send implements batcher.Sender.
func (s *sender) Send(ctx context.Context, worker int, b *batcher.Batch) (r batcher.Result) {
	sending := &s.client.producers.sending
	sending.Add(1)
	defer sending.Add(-1)

	l, ready := s.laneOf(worker), s.begin()
	now, waiting := ready.Began, b.Created
	if at := s.succeeded.Load(); at != nil && at.After(waiting) {
		waiting = *at
	}
	switch {
	case s.closed(ctx):
		return batcher.Result{Err: s.closedError()}
	case now.Sub(waiting) >= s.options.Timeout && s.lastErr.Load() != nil:
		return batcher.Result{Err: s.explain(fdengine.NotSent, fdengine.ErrTimeout, context.DeadlineExceeded)}
	case !l.Usable(now) || !l.Probed:
		if err := s.open(ctx, ready, l, 0); err != nil {
			return batcher.Result{Err: err}
		}
	}

	maxJobs := s.batchLimit(ctx, l)

	// Wait for permission to send before fixing the batch's contents, so that jobs can still be
	// added and withdrawn while earlier batches are being confirmed.
	first, err := s.takeTurn(ctx, ready.Deadline())
	if err != nil && s.closed(ctx) {
		return batcher.Result{Err: s.closedError()}
	} else if err != nil {
		s.lastErr.Store(new(err))
		return batcher.Result{Err: jobError(fdengine.NotSent, 0, fdengine.ErrTimeout, fmt.Errorf("redis: earlier batches are unconfirmed: %w", err))}
	}
	defer first.End(0)

	b.Gather(sending.Load() > 1)
	content, several, ok := s.seal(b, maxJobs)
	if !ok {
		return batcher.Result{Err: s.closedError()}
	}
	var calls lane.Calls
	if s.verb == lane.Eval && several == nil {
		calls = lane.Arrange(content.Body, b.Widths())
		content.Body = calls.Args
	}

	s.count(func(n *ProducerStats) { n.Batches++ })
	ctx, end := s.span(ctx, "PRODUCER BATCH", content.Jobs)
	defer func() {
		s.notifyStored(r)
		end(cmp.Or(r.Unconfirmed, r.Err))
	}()

	for call, moves := s.begin(), 0; ; moves++ {
		d := delivery{
			lane: l, number: l.Next(content.Jobs), batch: b, content: content,
			parts: several, calls: calls, call: call, last: afterLosing(moves),
		}
		if moves == 0 {
			d.turn = &first
		}
		if s.trace != nil {
			if err := s.trace.Sending(lanetrace.Batch{Key: l.Name, Number: int64(d.number), Jobs: content.Jobs, Moved: moves > 0}); err != nil {
				return batcher.Result{Err: failure.NotSent(nil, err)}
			}
		}

		if next := s.deliver(ctx, &d); next != lane.Reopen {
			r = s.result(ctx, next, &d)
			d.failDenied(&r)
			s.resize(&d, r)
			return r
		}

		call.Backoff(ctx, moves)
		if err := s.open(ctx, call, l, moves+1); err != nil {
			return batcher.Result{Err: err}
		}
	}
}

// Prepare implements batcher.Sender.
func (s *sender) Prepare(ctx context.Context, worker int) bool {
	l := s.laneOf(worker)
	return l.Usable(time.Now()) && l.Probed || s.open(ctx, s.begin(), l, 0) == nil
}

func (s *sender) laneOf(worker int) *lane.Lane {
	if s.lanes[worker] == nil {
		s.lanes[worker] = new(lane.Lane)
	}
	return s.lanes[worker]
}

// Fatal implements batcher.Sender.
func (s *sender) Fatal(r batcher.Result) bool {
	if !s.options.StopOnFailure {
		return false
	}
	if r.Unconfirmed != nil || s.loss.Load() != nil {
		return true
	}
	if r.Err == nil {
		return false
	}
	e, refused := errors.AsType[*ServerError](r.Err)
	return !refused || fdengine.FateOf(r.Err) != fdengine.Answered || verdictOf(e, "").Then != fdengine.Deliver
}

// closed reports whether the producer or its client is closed. ctx must be the context passed to
// Send.
func (s *sender) closed(ctx context.Context) bool {
	return ctx.Err() != nil || s.client.leases.Open.Err() != nil
}

// closedError returns the error of a job that a closed producer does not send.
func (s *sender) closedError() error {
	if loss := s.loss.Load(); loss != nil {
		return failure.NotSent(fdengine.ErrClosed, loss)
	}
	return failure.NotSent(fdengine.ErrClosed, nil)
}

// begin returns the retry record for sending a batch or setting up its deduplication key. Only the
// record's deadline and backoff are used, because lane.Decide determines when a batch may be
// resent.
func (s *sender) begin() retry.Record {
	call := s.client.policy.Begin(fdengine.Spec{Timeout: s.options.Timeout})
	call.Start()
	return call
}

// open makes l ready for jobs. It creates the lane's deduplication key if necessary, and then tests
// it with an empty batch. Any error has the fate NotSent. lost is how many lanes the call has lost so far.
func (s *sender) open(ctx context.Context, call retry.Record, l *lane.Lane, lost int) (err error) {
	ctx, end := s.span(ctx, "PRODUCER OPEN", 0)
	defer func() { end(err) }()

	for vanished := 0; ; vanished++ {
		if !l.Usable(time.Now()) {
			if a := s.create(ctx, call, l, afterLosing(lost+vanished)); a.Outcome != lane.Applied {
				return openError(a.class, a.cause)
			}
		}

		d := delivery{lane: l, number: lane.Probe, call: call, last: afterLosing(lost + vanished)}
		switch next := s.deliver(ctx, &d); {
		case next == lane.Settle:
			l.Probed = true
			s.queue.Measure(d.last.roundTrip)
			s.measuredLink(d.last.untilReply)
			if s.limit != nil {
				s.limit.RoundTrip(d.last.roundTrip)
			}
			return nil
		case next != lane.Reopen:
			return openError(d.last.class, d.last.cause)
		case vanished == maxVanished:
			return openError(nil, errLanesVanish)
		}
		call.Backoff(ctx, vanished)
	}
}

var errLanesVanish = errors.New("new lanes vanish at once: the server evicts them, or a proxy keeps them apart from the key")

// afterLosing returns the outcome that precedes an attempt of a call that has lost that many lanes. Its
// cause takes the place of a bare timeout. A single loss may be that of a failover.
func afterLosing(lanes int) (a laneOutcome) {
	if lanes > 1 {
		a.cause = errLanesVanish
	}
	return a
}

func openError(class, cause error) error {
	return jobError(fdengine.NotSent, 0, class, fmt.Errorf("redis: the producer cannot open a lane: %w", cmp.Or(cause, class)))
}

// create creates a new deduplication key on the server and records it in l. If the reply is lost,
// it retries under a new name. With the same name, a delayed copy of the SET could recreate the key
// after an eviction, and batches that were already appended would be accepted again.
func (s *sender) create(ctx context.Context, call retry.Record, l *lane.Lane, last laneOutcome) laneOutcome {
	a := last
	for failures := 0; ; failures++ {
		fresh := lane.New(s.options.Key, rand.Text(), time.Now())
		fresh.TTL = cmp.Or(l.TTL, s.laneTTL, lane.TTL)
		set := SetEX(fresh.Name, lane.Initial, fresh.TTL).Arg("NX").WithClass(fdengine.NoRetry)
		set.fast = s.options.FailFast
		cmd := createCmd{set, &refusalLog{sender: s}}

		err := call.DoAuxiliary(ctx, s.client.backend.primaryOf(s.key).engine, cmd)
		if err == nil {
			*l = fresh
			s.reached.Store(true)
			s.count(func(n *ProducerStats) { n.LanesOpened++ })
			return laneOutcome{Attempt: lane.Attempt{Outcome: lane.Applied}}
		}

		if ctx.Err() != nil {
			*l = lane.Lane{Name: fresh.Name} // the SET may have run, so Shutdown must delete this key
		}
		before := a.cause
		if e, ok := errors.AsType[*ServerError](err); ok && set.replied() {
			a = refusedAttempt("SET", e)
		} else {
			a = cmd.failed(err)
		}

		s.conclude(ctx, &call, &a, before)
		if next, _ := lane.Decide(lane.State{}, a.Attempt); next != lane.Resend {
			return a
		}
		call.Backoff(ctx, failures)
	}
}

// delivery tracks the attempts to send one numbered batch under one deduplication key. The batch
// field is nil for a probe, an empty batch that tests the key.
type delivery struct {
	lane    *lane.Lane
	number  uint64
	batch   *batcher.Batch
	content batcher.Content
	parts   []part     // nil unless the batch has several parts; content then has only the number of jobs
	calls   lane.Calls // for a ScriptProducer: the jobs as EVAL takes them; content.Body is calls.Args
	call    retry.Record
	turn    *turn // permission to send before the next WAIT, if already obtained for the first attempt

	state   lane.State
	sends   int
	reached uint64 // the highest lane position that a part has seen
	last    laneOutcome
	result  lane.Result  // the latest result that an attempt returned
	stop    *laneOutcome // laneOutcome.stop of that attempt
}

// deliver sends d repeatedly until lane.Decide returns something other than Resend, and returns
// that decision.
func (s *sender) deliver(ctx context.Context, d *delivery) (next lane.Next) {
	d.lane.InDoubt = true
	for attempts, cuts := 0, 0; ; attempts++ {
		began := time.Now()
		a := s.attempt(ctx, d, attempts, began)

		// Limit the attempts of an empty test batch, since a proxy may disconnect at every WAIT.
		if d.batch == nil && a.cause == groupwait.ErrDisconnected {
			cuts++
			if cuts > smallBudget {
				a.Last, a.class = true, fdengine.ErrBudget
			}
		}

		s.conclude(ctx, &d.call, &a, d.last.cause)
		d.last, d.sends = a, d.sends+a.sends
		if d.batch == nil { // an empty test batch has no jobs, so it does not matter whether it ran
			d.state, a.Maybe = lane.State{}, false
		}

		next, d.state = lane.Decide(d.state, a.Attempt)
		s.observe(ctx, d, began)
		if next != lane.Resend {
			d.lane.InDoubt = next != lane.Settle && d.state.Maybe && d.batch != nil
			return next
		}
		d.call.Backoff(ctx, attempts)
	}
}

// conclude records why the attempt a failed, and marks it as the last one if the deadline has
// passed or the producer is closed. The before argument is the cause of the previous attempt's
// failure, which is reported in place of a bare timeout.
func (s *sender) conclude(ctx context.Context, call *retry.Record, a *laneOutcome, before error) {
	if a.Outcome == lane.Applied {
		if s.lastErr.Load() != nil {
			s.lastErr.Store(nil)
		}
		return
	}

	waiting := a.Outcome != lane.Refused && a.Outcome != lane.Gone && a.Outcome != lane.Unknown
	a.Wait = s.keepsWaiting(call, a)
	if a.Wait && !errors.Is(a.cause, fdengine.ErrUnavailable) {
		// Keep ErrUnavailable in the cause, since ErrTimeout may later replace it as the error's
		// class.
		a.cause = fmt.Errorf("%w: %w", fdengine.ErrUnavailable, a.cause)
	}

	switch closed := s.closed(ctx); {
	case closed && waiting:
		a.Last = true
		a.class = fdengine.ErrClosed
		a.cause = before
	case closed:
		a.Last = true
	case call.Expired(time.Now()):
		a.Last = true
		if waiting {
			a.class = fdengine.ErrTimeout
		}
		bareTimeout := a.cause == context.DeadlineExceeded && before != nil
		vanishedAgain := a.Outcome == lane.Gone && before == errLanesVanish
		if bareTimeout || vanishedAgain {
			a.cause = before
		}
	}

	if a.cause != nil {
		s.lastErr.Store(new(a.cause))
	}
}

// keepsWaiting reports whether the attempt a hit an outage that the batch should keep waiting
// through. If MaxOutage is not set, only the producer's Timeout limits the wait, because the
// default MaxOutage could expire before a Sentinel failover with default settings completes.
func (s *sender) keepsWaiting(call *retry.Record, a *laneOutcome) bool {
	switch {
	case a.class != fdengine.ErrUnavailable || a.cause == nil || pool.IsPermanent(a.cause):
		return false
	case s.client.options.Engine.MaxOutage == 0 && !s.options.FailFast && s.hasReachedServer():
		return true
	case a.busy, codeOf(a.cause) == proxycode.Unavailable && !s.options.FailFast: // the engine has not waited
		call.Since = cmp.Or(call.Since, time.Now())
		return time.Since(call.Since) < call.MaxOutage
	}
	return false
}

func (s *sender) hasReachedServer() bool {
	select {
	case <-s.client.backend.primaryOf(s.key).engine.Ready():
		return true
	default:
		return s.reached.Load()
	}
}

// observe updates the deduplication state in d.lane, and the statistics, after the attempt that
// began at the given time.
func (s *sender) observe(ctx context.Context, d *delivery, began time.Time) {
	a := &d.last
	if a.fastFailed {
		s.fastRefused.Store(new(began))
	}
	if a.Outcome.HasResult() {
		d.result, d.stop = a.result, a.stop
		// Skip a transaction whose push failed, because its script did not update the deduplication
		// key.
		if !a.Fast || a.result.Err == "" {
			s.observeResult(ctx, d, began)
		}
	}

	switch a.Outcome {
	case lane.Gone:
		s.dropLostLane(ctx, d.lane)
	case lane.Unknown, lane.Unconfirmable:
		// Abandon the deduplication key. The next one is tested with an empty batch, which finds
		// the fault before more jobs are sent.
		if d.batch != nil {
			*d.lane = lane.Lane{}
		}
	case lane.Short:
		// The batch was not confirmed, so check whether the replicas now follow a new primary.
		if len(s.client.options.Addrs) > 0 {
			s.client.backend.refresh()
		}
	}

	if d.batch != nil && d.state.Unconfirmed {
		leading := d.result.Added
		for failed := range d.result.Failed {
			leading = min(leading, failed)
		}
		d.batch.SetUnconfirmed(leading)
	} else if d.batch != nil {
		d.batch.SetUnconfirmed(0)
	}
}

func (s *sender) dropLostLane(ctx context.Context, l *lane.Lane) {
	s.event(ctx, "PRODUCER LANE LOST", ErrLaneLost, func(n *ProducerStats) { n.LanesLost++ })
	*l = lane.Lane{}
}

func (s *sender) observeResult(ctx context.Context, d *delivery, began time.Time) {
	if lost := d.lane.Applied(d.result, began); lost.Gaps != nil {
		loss := &LossError{Jobs: lost.Jobs, Since: lost.Since + d.result.Added}
		if s.options.StopOnFailure {
			s.loss.Store(loss)
		}
		if s.trace != nil {
			s.trace.Lost(lost.Gaps)
		}
		s.event(ctx, "PRODUCER LOSS", loss, func(n *ProducerStats) { n.Losses++ })
		s.client.options.Engine.Logger.Log(slog.LevelError, "the server has lost acknowledged jobs",
			"server", s.client.serverOf(s.key), "key", s.options.Key, "jobs", lost.Missing(), "batch", d.number, "previous", d.result.Previous)
	}
	if d.result.Repeat && d.batch != nil {
		s.event(ctx, "PRODUCER DEDUPLICATED", nil, func(n *ProducerStats) { n.Deduplicated++ })
	}
}

// result converts the final decision on a delivery into the outcome of its jobs.
func (s *sender) result(ctx context.Context, next lane.Next, d *delivery) (r batcher.Result) {
	fate := fdengine.NotSent
	class := d.last.class
	cause := d.last.cause

	if next == lane.Settle || next == lane.SettleUnconfirmed {
		s.measuredBatch(d)
		r.Added = d.result.Added
		r.IDs = d.result.IDs
		r.Failed = d.scriptErrors()
		if next == lane.SettleUnconfirmed {
			r.Unconfirmed = jobError(fdengine.Answered, d.sends, ErrUnconfirmed, cause)
		} else if r.Added > 0 {
			unrun := d.result.Unrun
			d.lane.AcknowledgeParts(d.content.Jobs, unrun, r.Added)
			if s.trace != nil {
				s.trace.Acknowledged(lanetrace.Batch{
					Key: d.lane.Name, Number: int64(d.number) - int64(unrun), Jobs: d.content.Jobs - unrun, Added: r.Added, Failed: d.result.Failed,
				})
			}
			s.succeeded.Store(new(time.Now()))
			if d.sends == 1 {
				r.RoundTrip = d.last.roundTrip
			}
		}
		if r.Added == d.content.Jobs {
			return r
		}

		fate = fdengine.Answered
		switch {
		case d.last.denied != nil:
			class, cause = nil, d.last.denied
		case d.stop == nil:
			class, cause = nil, refusedBy(string(s.verb), newServerError(resp.Error(d.result.Err)))
		case d.stop.Outcome == lane.Gone: // a batch never moves to a new lane once a part has run
			fate = fdengine.NotSent
			class, cause = ErrLaneLost, nil
			s.dropLostLane(ctx, d.lane)
		default:
			class, cause = nil, d.stop.cause
		}
	} else if d.last.Outcome == lane.Refused {
		fate = fdengine.Answered
	}

	if d.state.Maybe {
		fate = fdengine.MaybeExecuted
	}
	if size := len(d.content.Body); size > lane.MaxBytes && (class == fdengine.ErrBudget || class == fdengine.ErrPoisoned) {
		cause = fmt.Errorf("redis: a job of %d bytes may exceed the server's proto-max-bulk-len or client-query-buffer-limit: %w", size, cause)
	}
	r.Err = jobError(fate, d.sends, class, cause)
	return r
}

// scriptErrors returns the errors of the jobs whose script failed, or nil if there is none.
func (d *delivery) scriptErrors() (errs map[int]error) {
	for i, text := range d.result.Failed {
		if errs == nil {
			errs = map[int]error{}
		}
		errs[i] = jobError(fdengine.Answered, d.sends, nil, fmt.Errorf("the script failed: %w", newServerError(resp.Error(text))))
	}
	return errs
}

func jobError(fate fdengine.Fate, sends int, class, cause error) error {
	return &fdengine.CallError{Fate: fate, Sends: sends, Class: class, Cause: cause}
}

// explain returns the error for a job that gave up waiting. It adds the reason why the producer is
// stalled, if one is known.
func (s *sender) explain(fate fdengine.Fate, class, cause error) error {
	if obstacle := s.lastErr.Load(); obstacle != nil {
		cause = fmt.Errorf("%w: %w", cause, *obstacle)
	} else if engine := s.client.backend.primaryOf(s.key).engine.Stats(); engine.Outage > 0 {
		cause = fmt.Errorf("%w: %w: %s", cause, fdengine.ErrUnavailable, engine.LastError)
	}
	return jobError(fate, 0, class, cause)
}

// shutdown drains the queue and deletes the producer's deduplication keys on the server.
func (s *sender) shutdown(ctx context.Context) (fdengine.Report, error) {
	report, err := s.queue.Drain(ctx)
	if err == nil {
		s.deleteLanes(ctx)
	}
	return report, err
}

// deleteLanes deletes the deduplication keys of a drained producer, once.
func (s *sender) deleteLanes(ctx context.Context) {
	if ctx.Err() != nil {
		return
	}

	kept := s.trace != nil && s.trace.KeepLane()
	if !kept && !s.deleted.Swap(true) {
		s.delete(ctx, s.lanes...)
	}
}

// check implements Check by creating, testing and deleting a deduplication key that no worker uses.
func (s *sender) check(ctx context.Context) error {
	if s.queue.Stopped() {
		return s.closedError()
	}
	l := lane.Lane{TTL: lane.TTL} // no tracer needs this key to last
	err := s.open(ctx, s.begin(), &l, 0)
	if err != nil && ctx.Err() != nil {
		return s.explain(fdengine.NotSent, nil, ctx.Err())
	}
	s.delete(ctx, &l)
	return err
}

// delete tries to delete the lanes' deduplication keys on the server, except for lanes with a batch
// whose outcome is unknown. Keys that are not deleted expire.
func (s *sender) delete(ctx context.Context, lanes ...*lane.Lane) {
	var names []string
	for _, l := range lanes {
		if l != nil && l.Name != "" && !l.InDoubt {
			names = append(names, l.Name)
		}
	}
	if len(names) > 0 {
		_ = s.client.dispatch(ctx, Del(names...).FailFast().WithTimeout(deleteTimeout))
	}
}
