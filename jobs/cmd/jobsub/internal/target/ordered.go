package target

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"time"
	"unsafe"

	"github.com/fdengine/fullduplex/carry"
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/batchhook"
	"github.com/fdengine/fullduplex/internal/defaults"
	jobproducer "github.com/fdengine/fullduplex/internal/framework/producer"
	"github.com/fdengine/fullduplex/internal/lanetrace"
	"github.com/fdengine/fullduplex/internal/parts"
	"github.com/fdengine/fullduplex/jobs/cmd/jobsub/internal/submit"
	"github.com/fdengine/fullduplex/redis"
)

var errHalted = errors.New("an earlier job could not be delivered")

// longestOutage keeps the sums of timeouts from overflowing.
const longestOutage = 365 * 24 * time.Hour

// ordered implements counted batches for one stream, list or queue of a framework. Jobs are sent
// by a single-lane producer, or by a second one with a script. For a stream or list, that takes the
// jobs with an id, and for Sidekiq those with a due time; see scriptRouter. To preserve the order of
// submission, a job waits until the other sender has no pending jobs.
//
// The queues of a set share one lane, except on a cluster, where each slot has its own; see sequence. The
// order then holds within each queue.
//
// A failed batch stops its sender before the next batch can be sent. A batch that reveals the loss of
// earlier jobs succeeds, but stops both senders.
//
// Jobs with ids that the queue already holds go in smaller batches, so a rerun over a
// distant link needs more round trips. The remedy is --resume, or to run jobsub near the server.
//
// If the lane vanishes within a batch, the run stops. The earlier parts count as added, and the
// rest as not sent. The remedy is to set noeviction and resume the run.
//
// If a link slows down and also breaks, the batch is resent from its first part. The run stops if
// resending the parts that are already stored takes longer than --max-outage. The remedy is to
// resume, or to use a smaller --window.
type ordered struct {
	t         *server
	producer  producer
	plain     plainProducer // producer is one of these two
	framework *jobproducer.Producer
	ids       *redis.ScriptProducer // the second sender of a list or stream; nil for a framework
	own       *sequence             // the jobs for the slot of the target's key, which on one server is all
	window    parts.Window
	timeout   time.Duration // see openOrdered
	idBudget  *parts.Budget // the size of the batches of ids, if that is set

	// The goroutine that submits owns these.
	router scriptRouter
	words  [6]string // backs the words of the job that is being submitted

	onLoss      func(*submit.LossError) // may be nil
	warn        func(text string)       // may be nil
	reporting   sync.Mutex              // makes a batch wait until the loss that it proves is journaled; taken before mu
	lostByCheck uint64                  // lanes that vanished before the first job
	watcher     sync.WaitGroup
	stopWatch   context.CancelFunc

	mu struct {
		sync.Mutex
		halted bool // a job could not be delivered, so no later one is sent
		mixed  bool // ids has got a job without an id

		sequences []*sequence          // own is the first
		bySlot    map[uint16]*sequence // the others
		ackRanges int                  // the ranges in the ackLog of all sequences
		appended  int64                // the jobs that this run has added behind the waiting ones
		loss      *submit.LossError    // has the first loss of each sequence; nil if there is none
		unchecked error                // why the check after the last batch has failed
	}
}

// producer is the set of methods common to the producers.
type producer interface {
	Check(context.Context) error
	Shutdown(context.Context) (fdengine.Report, error)
	Close() error
	Done() <-chan struct{}
	Stats() redis.ProducerStats
}

// plainProducer is the producer of a list or stream.
type plainProducer interface {
	producer
	batchhook.Producer
}

// openOrdered creates an ordered and opens its producer's lane right away, so that missing
// permissions or replicas are reported before any job is sent. When replicas confirm the lane, they
// also confirm any jobs that earlier runs left unconfirmed.
//
// A batch may stay in doubt or unconfirmed for --max-outage. That time starts again whenever a
// further part of the batch is stored.
func openOrdered(ctx context.Context, t *server, o Options) (q *ordered, err error) {
	// Time out slightly later than the engine, so that the engine's error, which names the cause,
	// comes first.
	timeout := min(cmp.Or(o.MaxOutage, defaults.MaxOutage), longestOutage) + time.Second
	po := redis.ProducerOptions{Key: t.key, Replicas: o.Replicas, StopOnFailure: true, AllowEviction: o.AllowEviction}
	q = &ordered{t: t, timeout: timeout, onLoss: o.OnLoss, warn: o.Warn, window: o.Window}
	q.mu.bySlot = map[uint16]*sequence{}
	q.own = q.addSequenceLocked()
	switch {
	case t.task != nil:
		po.Key, po.QueueBytes = "", 2*q.own.budget.Bytes
		q.framework, err = t.task.NewProducer(t.client, po, t.warnOf(o.Warn))
		q.producer = q.framework
	case t.list:
		q.plain, err = redis.NewListProducer(t.client, po)
		q.producer = q.plain
	default:
		q.plain, err = redis.NewStreamProducer(t.client, po)
		q.producer = q.plain
	}
	if err == nil && t.task == nil {
		q.ids, err = q.newIDProducer(po, o.Window)
	}
	if err != nil {
		return nil, err
	}

	if q.plain != nil {
		batchhook.Trace(q.plain, q.own)
	} else {
		q.framework.Trace(q.own)
		q.framework.TraceSlots(func(slot uint16) lanetrace.Tracer { return slotTracer{q.sequenceIn(slot)} })
	}
	if err := q.producer.Check(ctx); err != nil {
		q.deleteUnusedLanes()
		return nil, t.explainProduceDenial(err, o.Replicas)
	}
	q.lostByCheck = q.producer.Stats().LanesLost
	watching, stop := context.WithCancel(context.Background())
	q.stopWatch = stop
	if o.Replicas > 0 || o.Evidence != nil {
		q.watcher.Go(func() { q.watch(watching) })
	}
	return q, nil
}

// submit implements submit.Target.Submit.
func (q *ordered) submit(ctx context.Context, job submit.Job, ticket *submit.Ticket, done submit.Done) (err error) {
	j, _ := ticket.Carrier.(*orderedJob)
	if j == nil {
		j = new(orderedJob)
		if q.framework != nil {
			j.enqueued = func(_ string, err error) { j.settle(err) }
		}
		ticket.Carrier = j
	}
	j.q, j.sequence = q, q.sequenceOf(job)
	j.ticket = ticket
	j.done = done
	j.scheduled = job.Schedule != nil
	if q.framework != nil {
		return q.enqueue(ctx, job, j)
	}

	element := job.Payload // the producer copies it
	if q.t.list && q.t.body != bodyPayload {
		if j.body, err = q.t.body.append(j.body[:0], job); err != nil {
			return err
		}
		element = j.body
	}
	j.second = q.takesScript(ticket.Traits.Once)
	if err := q.enter(ctx, j); err != nil {
		return err
	}
	to, words := q.plain, q.words[:0]
	switch {
	case j.second:
		to, words = q.ids, q.appendWithID(words, job, element, ticket.Traits.Once)
	case q.t.list:
		words = append(words, view(element))
	default:
		words = append(words, "id", view(job.ID), "queue", view(job.Queue), "payload", view(job.Payload))
	}
	err = batchhook.SubmitWords(ctx, to, words, j)
	clear(words)
	if err == nil {
		return nil
	}
	return q.rejected(ctx, j, err)
}

func view(b []byte) string { return unsafe.String(unsafe.SliceData(b), len(b)) }

// rejected undoes enter for a job that its sender has refused with err, and returns the job's error.
func (q *ordered) rejected(ctx context.Context, j *orderedJob, err error) error {
	s := j.sequence
	if s.series != nil {
		q.mu.Lock()
		s.unsent = s.unsent[:len(s.unsent)-1]
		q.mu.Unlock()
	}
	s.leave()
	if errors.Is(err, fdengine.ErrClosed) {
		closed := q.producer
		if j.second && q.ids != nil {
			closed = q.ids
		}
		select {
		case <-closed.Done(): // wait until the failure that closed the producer is reported
		case <-ctx.Done():
		}
		return q.failed(err, j.second && q.ids != nil)
	}
	return err
}

// enter waits until no job of the other sender is pending, then counts one
// job as pending. It fails if ctx is done or sending has stopped.
func (q *ordered) enter(ctx context.Context, j *orderedJob) error {
	s := j.sequence
	q.mu.Lock()
	defer q.mu.Unlock()
	for s.pending > 0 && s.second != j.second && ctx.Err() == nil {
		if s.idle == nil {
			s.idle = make(chan struct{})
		}
		idle := s.idle
		q.mu.Unlock()
		select {
		case <-idle:
		case <-ctx.Done():
		}
		q.mu.Lock()
	}
	switch {
	case ctx.Err() != nil:
		return &fdengine.CallError{Fate: carry.NotSent, Cause: ctx.Err()}
	case q.mu.loss != nil:
		return errAfterLoss
	case q.mu.halted:
		return &fdengine.CallError{Fate: carry.NotSent, Cause: errHalted}
	}
	s.pending++
	s.second = j.second
	q.mu.mixed = q.mu.mixed || j.second && !j.ticket.Traits.Once
	if s.series != nil {
		s.unsent = append(s.unsent, j.ticket.Line)
	}
	return nil
}

func (s *sequence) leave() {
	s.q.mu.Lock()
	defer s.q.mu.Unlock()
	s.pending--
	if s.pending == 0 && s.idle != nil {
		close(s.idle)
		s.idle = nil
	}
}

// failed converts a job's error for package submit. Unless the job was permanently refused, it also
// stops sending, so that later jobs cannot overtake this one, and returns an error that stops the
// run.
func (q *ordered) failed(err error, withID bool) error {
	fate := fdengine.FateOf(err)
	evicts, isEvictable := errors.AsType[*lanetrace.Evictable](err)
	switch {
	case isEvictable:
		err = stopError{&fdengine.CallError{Fate: fate, Cause: evictable(*evicts)}}
	case errors.Is(err, redis.ErrUnconfirmed): // the job may be stored, so a resumed run must not simply resend it
		err = withFate(err, carry.MaybeExecuted)
	case errors.Is(err, fdengine.ErrUnavailable), errors.Is(err, fdengine.ErrTimeout):
	case isTransient(err):
		if fate == carry.Answered {
			fate = carry.NotSent
		}
		err = &fdengine.CallError{Fate: fate, Class: fdengine.ErrUnavailable, Cause: err}
	case errors.Is(err, fdengine.ErrClosed) && q.isHalted():
		return &fdengine.CallError{Fate: fate, Cause: errHalted}
	case errors.Is(err, fdengine.ErrClosed):
		return err
	case fate == carry.Answered:
		return q.withRights(err, withID)
	case errors.Is(err, redis.ErrLaneLost):
		err = stopError{err}
	default:
		err = &fdengine.CallError{Fate: fate, Class: fdengine.ErrUnavailable, Cause: q.withRights(err, withID)}
	}
	q.mu.Lock()
	first := !q.mu.halted
	q.mu.halted = true
	q.mu.Unlock()
	if first {
		q.close()
	}
	return err
}

// stopError matches fdengine.ErrUnavailable, which stops a run, but lacks its text about connections.
type stopError struct{ error }

func (e stopError) Unwrap() []error { return []error{e.error, fdengine.ErrUnavailable} }

// withRights adds the required permissions to err if it is an ACL denial.
func (q *ordered) withRights(err error, withID bool) error {
	if !denied(err) {
		return err
	}

	reply := refusal(err)
	needs := q.t.producerRights()
	if withID {
		needs = fmt.Sprintf("SADD and SREM with the key %s for jobs with ids, and to %s", q.t.idsKey, needs)
	}
	return &fdengine.CallError{Fate: fdengine.FateOf(err), Cause: q.t.deniedError(needs, &reply)}
}

// withFate returns err as a CallError with the given fate.
func withFate(err error, fate carry.Fate) error {
	e := fdengine.CallError{Cause: err}
	if call, ok := err.(*fdengine.CallError); ok {
		e = *call
	}
	e.Fate = fate
	return &e
}

func (q *ordered) appended() int64 {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.mu.appended
}

func (q *ordered) isHalted() bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.mu.halted
}

func (q *ordered) senders() []producer {
	if q.ids == nil {
		return []producer{q.producer}
	}
	return []producer{q.producer, q.ids}
}

// shutdown implements submit.Target.Shutdown.
func (q *ordered) shutdown(ctx context.Context) error {
	defer context.AfterFunc(ctx, q.close)()
	var err error
	for _, p := range q.senders() {
		_, failed := p.Shutdown(ctx)
		err = cmp.Or(err, failed)
	}
	q.wait()

	q.mu.Lock()
	defer q.mu.Unlock()
	q.t.unchecked = cmp.Or(q.t.unchecked, q.mu.unchecked)
	if q.mu.loss != nil {
		return errors.Join(err, q.mu.loss)
	}
	return err
}

// keys returns the keys that have counted the batches of this run. Call it after shutdown.
func (q *ordered) keys() (keys []string) {
	q.mu.Lock()
	defer q.mu.Unlock()
	for _, s := range q.mu.sequences {
		keys = append(keys, s.keys...)
	}
	return keys
}

// close fails the pending jobs. It does not block.
func (q *ordered) close() {
	for _, p := range q.senders() {
		_ = p.Close()
	}
}

// wait returns when all jobs have settled after a shutdown or close.
func (q *ordered) wait() {
	for _, p := range q.senders() {
		<-p.Done()
	}
	q.stopWatch()
	q.watcher.Wait()
}

// deleteUnusedLanes deletes the lanes of a run that ends before its first batch. No job may be pending.
func (q *ordered) deleteUnusedLanes() {
	if len(q.keys()) == 0 {
		_, _ = q.producer.Shutdown(context.Background()) // it waits only for the deletion, and for a second at most
	}
}

// orderedJob is a job submitted through an [ordered]. It is stored in the job's ticket and reused
// with it.
type orderedJob struct {
	q         *ordered
	sequence  *sequence
	queue     *setQueue // nil unless the target has many queues
	ticket    *submit.Ticket
	done      submit.Done
	second    bool                // the job belongs to the second sender
	scheduled bool                // the job may not go behind the waiting ones
	enqueued  func(string, error) // the callback of a framework's producer; calls settle
	body      []byte              // encoded element, if the target is a list with body=job
}

// Done implements batchhook.Callback. No id of a stream's entry equals that frame.
func (j *orderedJob) Done(frame string, err error) {
	j.ticket.Known = err == nil && frame == lanetrace.Dropped
	if err == nil && !j.second { // the script returns no ids
		j.q.t.newest.Stored(j.ticket.Line, frame)
	}
	j.settle(err)
}

func (j *orderedJob) settle(err error) {
	q, s := j.q, j.sequence
	ticket := j.ticket
	done := j.done
	if err != nil && existed(err) {
		ticket.Known, err = true, nil
	}
	switch {
	case err == nil:
		s.record(ticket.Line, j.second, !ticket.Known && !j.scheduled)
		q.t.set.noteJob(j.queue)
	case ticket.InDoubt() && errors.Is(err, jobproducer.ErrDead): // an earlier run may have stored that very job
		ticket.Known, err = true, nil
		q.t.resentDead.Add(1)
	default:
		err = q.failed(err, j.second && q.ids != nil)
	}
	if fdengine.FateOf(err) != carry.NotSent {
		ticket.Sends = 1 // count one send, since resends are deduplicated
	}
	j.ticket = nil
	j.done = nil
	if cap(j.body) > maxKept {
		j.body = nil
	}
	done.Done(ticket, err)
	s.leave()
}
