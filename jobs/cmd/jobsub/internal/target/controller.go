package target

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/jobs"
	"github.com/fdengine/fullduplex/jobs/cmd/jobsub/internal/submit"
	"github.com/fdengine/fullduplex/jobs/cmd/jobsub/internal/tally"
	"github.com/fdengine/fullduplex/jobs/wire"
)

// controller is the target for a jobd cluster. Each job goes to the queue that it names. jobd
// deduplicates by id, so a job is resent until it gets a reply. Submit is safe for concurrent use.
type controller struct {
	submit.Direct
	name    string
	client  *jobs.Client
	options jobs.Options
	ids     IDs
	retries retries
	run     string // prefix of the ids generated for this run
	// mark records where the first run started, as "INDEX RUN BEGAN". INDEX is the last job index
	// before that run, RUN is its id prefix, and BEGAN is its start time. Older state files have
	// only INDEX.
	mark    string
	began   time.Time // start of the first run; zero if that run's id prefix is unknown
	resumed bool      // the run and began fields were restored from an earlier run
	unended *unended
	replace bool
	dead    deadIDs

	forgotten atomic.Bool // jobd has answered EXPIRED for a job that it may have had
}

func (s *spec) controller(o Options) *controller {
	s.nodes.MaxOutage = o.MaxOutage
	t := &controller{name: s.name(), options: s.nodes, ids: o.IDs, retries: retries(o.Retries), mark: o.markOf(s.name()), run: rand.Text() + "-"}
	t.replace = o.Replace
	if fields := strings.Fields(t.mark); len(fields) == 3 {
		if began, err := time.Parse(time.RFC3339Nano, fields[2]); err == nil {
			t.run = fields[1]
			t.began = began
			t.resumed = true
		}
	}
	if o.Wait {
		t.unended = &unended{all: map[uint64]struct{}{}}
	}
	return t
}

// open connects to the cluster and, in a first run, records the start position in t.mark.
func (t *controller) open(ctx context.Context) (_ *controller, err error) {
	if t.client, err = jobs.New(t.options); err != nil {
		return nil, err
	}
	stats, err := t.client.BriefStats(ctx)
	if err != nil {
		return nil, errors.Join(connectError(t.name, err), t.client.Close())
	}
	if t.mark == "" {
		t.began = time.Now().UTC()
		t.mark = fmt.Sprintf("%d %s %s", stats.Last, t.run, t.began.Format(time.RFC3339Nano))
	}
	return t, nil
}

// Traits implements submit.Target.
func (t *controller) Traits(job submit.Job) submit.Traits {
	once := t.ids.deduplicates(job)
	return submit.Traits{Once: once, Bare: !once, Resumable: t.resumed, Tracked: true}
}

// submission is the command that submits one job to jobd. It is stored in the job's ticket and
// reused with it.
type submission struct {
	jobs.Submission
	t      *controller
	ticket *submit.Ticket
	done   submit.Done
}

// Spec implements fdengine.Speccer.
func (s *submission) Spec() fdengine.Spec {
	if n := s.t.retries.of(true); n > 0 {
		return fdengine.Spec{Class: fdengine.Replay, Budget: n}
	}
	return fdengine.Spec{}
}

// Submit implements submit.Target.
func (t *controller) Submit(ctx context.Context, job submit.Job, ticket *submit.Ticket, done submit.Done) error {
	s, _ := ticket.Carrier.(*submission)
	if s == nil {
		s = &submission{t: t}
		ticket.Carrier = s
	}
	s.ticket, s.done = ticket, done
	s.Submission = jobs.Submission{Job: wire.Job{ID: string(job.ID), Queue: string(job.Queue), Payload: job.Payload}}
	if o := job.Schedule; o != nil {
		s.Priority = o.Priority
		s.Due = o.Due
		s.Tries = o.Tries
		s.Backoff = o.Backoff
		s.Timeout = o.Timeout
	}
	if !ticket.Traits.Once {
		s.ID = t.run + strconv.FormatInt(job.Line, 10)
	} else if t.replace {
		s.Replace = t.run // the REPLACE request id; a resumed run reuses it, so no job is replaced twice
	}
	if ticket.Resumed { // if jobd may have forgotten the id, get EXPIRED instead of a duplicate
		s.Since = cmp.Or(ticket.FirstSent, t.began)
	}
	return t.client.Engine().Submit(ctx, s, s)
}

// DecodeReply implements fdengine.Command. It records whether an earlier attempt may have run. That
// cannot be derived from Submission.Existed, which is never set with Replace.
func (s *submission) DecodeReply(r fdengine.Reply) error {
	s.ticket.Resent = r.Maybe
	return s.Submission.DecodeReply(r)
}

// Complete implements fdengine.Completion.
func (s *submission) Complete(_ fdengine.Command, err error) {
	t, done := s.ticket, s.done
	if err == nil {
		s.t.unended.add(s.Index)
		s.t.dead.add(&s.Submission)
	}
	if errors.Is(err, wire.Expired) && (t.Resent || t.Resumed) {
		s.t.forgotten.Store(true)
	}
	t.Sends, t.Known = max(s.Sends, sends(err)), s.Known
	s.ticket = nil
	s.done = nil
	s.Payload = nil
	done.Done(t, err)
}

// Shutdown implements submit.Target. ReadBack still works after it.
func (t *controller) Shutdown(ctx context.Context) error {
	_, err := t.client.Engine().Shutdown(ctx)
	return err
}

// ReadBack implements Target. It uses a separate connection. Done and canceled jobs are reported
// without a payload, since jobd has dropped it.
func (t *controller) ReadBack(ctx context.Context, found func(id, queue, payload []byte)) error {
	_, err := t.list(ctx, func(j *wire.Record) {
		if strings.HasPrefix(j.ID, t.run) {
			found(nil, nil, j.Payload)
		} else {
			found([]byte(j.ID), []byte(j.Queue), j.Payload)
		}
	})
	return err
}

// list calls visit for each job created since the first run began. It returns an upper bound on how
// many further jobs have ended and been deleted. The bound is not exact, because jobs and leases
// are numbered from the same counter.
func (t *controller) list(ctx context.Context, visit func(*wire.Record)) (expired int64, err error) {
	index, _, _ := strings.Cut(t.mark, " ")
	after, err := strconv.ParseUint(index, 10, 64)
	if err != nil {
		return 0, fmt.Errorf("%s: %w", t.name, ErrNoMark)
	}
	c, err := jobs.New(t.options)
	if err != nil {
		return 0, err
	}
	defer func() { err = errors.Join(err, c.Close()) }()
	stats, err := c.BriefStats(ctx)
	if err != nil {
		return 0, fmt.Errorf("%s: %w", t.name, err)
	}
	expired = int64(max(stats.Last, after) - after)
	for more := true; more; {
		page, err := c.ListNoOutput(ctx, wire.List{After: after, Count: wire.MaxCount, Full: true})
		if err != nil {
			return 0, fmt.Errorf("%s: %w", t.name, err)
		}
		for _, j := range page.Jobs {
			if j.Index <= stats.Last {
				expired--
				visit(&j)
			}
		}
		after, more = page.Next, page.Next != 0 && page.Next < stats.Last
	}
	if time.Since(t.began) < wire.Keep {
		return 0, nil
	}
	return max(expired, 0), nil
}

// Parts implements Target.
func (t *controller) Parts() []Part {
	p := Part{Name: t.name, Mark: t.mark, Warning: t.dead.warning()}
	if p.Warning != "" {
		p.Doubt = tally.JobsEnded
	}
	if t.forgotten.Load() {
		p.Doubt |= tally.Forgotten
	}
	return []Part{p}
}

// Engine implements Target.
func (t *controller) Engine() fdengine.Stats { return t.client.Engine().Stats() }

// Close implements Target.
func (t *controller) Close() error { return t.client.Close() }
