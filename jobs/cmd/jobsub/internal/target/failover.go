package target

import (
	"context"
	"errors"
	"sync/atomic"

	"github.com/fdengine/fullduplex/beanstalkd"
	"github.com/fdengine/fullduplex/carry"
	"github.com/fdengine/fullduplex/cluster"
	"github.com/fdengine/fullduplex/cluster/policy"
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/jobs/cmd/jobsub/internal/submit"
)

// failover is a target made of several interchangeable beanstalkd tubes. All jobs go to one tube
// until it refuses jobs or is unreachable. Later jobs then go to the next tube, as do the jobs that
// the failed tube certainly did not store.
type failover struct {
	spread   // provides the methods that act on all tubes
	serving  atomic.Int32
	resender resender
}

func newFailover(ts []Target) *failover { return &failover{spread: spread{ts: ts}} }

// selectFirst selects the first tube that was usable when it was opened. If none was, it returns the
// errors of all tubes.
func (f *failover) selectFirst() error {
	var all []error
	for i, t := range f.ts {
		absent := t.(*tube).openErr
		if absent == nil {
			f.serving.Store(int32(i))
			return nil
		}
		all = append(all, absent)
	}
	return errors.Join(all...)
}

// ReadBack implements Target. It skips tubes that were never used.
func (f *failover) ReadBack(ctx context.Context, found func(id, queue, payload []byte)) error {
	for _, t := range f.ts {
		if t := t.(*tube); t.mark == "" && t.newest.Load() == 0 {
			continue
		}
		if err := t.ReadBack(ctx, found); err != nil {
			return err
		}
	}
	return nil
}

// Traits implements submit.Target. It returns the traits of the first beanstalkd tube, because all
// of f's tubes have the same ones. Traits.Part, the index of the tube that receives the job, is not
// known yet; relay.send sets it on the job's ticket.
func (f *failover) Traits(job submit.Job) submit.Traits { return f.ts[0].Traits(job) }

// relay tracks one job while it is tried on one tube after another. It is stored as the ticket's
// Carrier, so it keeps each tube's own Carrier value in the slice named "of".
type relay struct {
	f         *failover
	of        []any
	at        int
	attempted []int
	done      submit.Done
	job       submit.Job
	kept      []byte // backs the byte slices of the job field
}

// Submit implements submit.Target.
func (f *failover) Submit(ctx context.Context, job submit.Job, t *submit.Ticket, done submit.Done) error {
	r, _ := t.Carrier.(*relay)
	if r == nil {
		r = &relay{f: f, of: make([]any, len(f.ts))}
	}
	r.at = int(f.serving.Load())
	r.attempted = r.attempted[:0]
	r.done = done
	r.kept, r.job = copyJob(r.kept, job)
	return r.send(ctx, t)
}

// send submits the job to tube r.at. If it returns nil, that tube owns r until it calls Done.
func (r *relay) send(ctx context.Context, t *submit.Ticket) error {
	t.Carrier, t.Traits.Part = r.of[r.at], r.at
	err := r.f.ts[r.at].Submit(ctx, r.job, t, r)
	if err != nil {
		r.back(t)
	}
	return err
}

func (r *relay) back(t *submit.Ticket) { r.of[r.at], t.Carrier = t.Carrier, r }

// Done implements submit.Done.
func (r *relay) Done(t *submit.Ticket, err error) {
	r.back(t)
	if err == nil {
		r.end(t, nil)
		return
	}
	reason := cluster.Classify(nil, err, beanstalkd.Recognise)
	r.attempted = append(r.attempted, r.at)
	next, more := policy.PickNext(policy.Pool{Size: len(r.of), First: r.at}, r.attempted)
	gone := errors.Is(err, fdengine.ErrUnavailable)
	if more && (gone || reason.Kind() == policy.FailoverSafe) {
		r.f.serving.CompareAndSwap(int32(r.at), int32(next))
	}
	switch {
	case more && policy.SafeOnly.Next(reason):
		r.at = next
		r.f.resender.add(func() {
			if err := r.send(context.Background(), t); err != nil {
				r.end(t, err)
			}
		})
	case more && gone:
		r.end(t, &failedOverError{err})
	default:
		r.end(t, err)
	}
}

// end reports the job's final outcome and clears r for reuse.
func (r *relay) end(t *submit.Ticket, err error) {
	done := r.done
	r.done, r.job = nil, submit.Job{}
	if cap(r.kept) > maxKept {
		r.kept = nil
	}
	done.Done(t, err)
}

// failedOverError wraps the error of a job that a server may have stored before it became unreachable. It
// does not match ErrUnavailable, because later jobs can go to another server.
type failedOverError struct{ err error }

func (e *failedOverError) Error() string { return e.err.Error() }

// Fate returns the fate of the wrapped error, for fdengine.FateOf.
func (e *failedOverError) Fate() carry.Fate { return fdengine.FateOf(e.err) }

// Shutdown implements submit.Target.
func (f *failover) Shutdown(ctx context.Context) error {
	err := f.spread.Shutdown(ctx)
	f.resender.wait()
	return err
}

// copyJob copies the id, queue and payload of job into b. It returns the buffer and a job that points
// into it.
func copyJob(b []byte, job submit.Job) ([]byte, submit.Job) {
	b = append(append(append(b[:0], job.ID...), job.Queue...), job.Payload...)
	id, queue := len(job.ID), len(job.ID)+len(job.Queue)
	job.ID = b[:id:id]
	job.Queue = b[id:queue:queue]
	job.Payload = b[queue:]
	return b, job
}
