package target

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/fdengine/fullduplex/beanstalkd"
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/jobs/cmd/jobsub/internal/state"
	"github.com/fdengine/fullduplex/jobs/cmd/jobsub/internal/submit"
	"github.com/fdengine/fullduplex/jobs/cmd/jobsub/internal/tally"
)

// tube is the target for a beanstalkd tube. beanstalkd does not deduplicate, so a job that may have
// been stored is resent only if Options.Retries is positive. Submit is safe for concurrent use.
type tube struct {
	submit.Direct
	name     string
	spec     spec
	client   *beanstalkd.Client
	options  beanstalkd.Options
	retries  int
	mark     string // id of a marker job that was put and deleted before the first run
	buried   atomic.Int64
	newest   atomic.Uint64 // highest id of a job that this run stored; 0 = none
	restarts restartCheck
	process  string           // the volatileProcess at the start of the run
	places   *state.NewestLog // nil without a journal
	failover bool
	openErr  error // with Options.Failover: why the tube was unusable when opened, or nil
}

func openTube(ctx context.Context, s spec, o Options) (_ *tube, err error) {
	t := &tube{
		name: s.name(), spec: s, options: s.tubeOptions(o), retries: retries(o.Retries).of(false), mark: o.markOf(s.name()), failover: o.Failover,
	}
	t.restarts.target, t.restarts.evidence = t.name, o.Evidence
	t.places = o.Evidence.NewestLog(t.name)
	t.process, err = t.probe(ctx, o.ReadBack && t.mark == "")
	if err != nil {
		err = connectError(t.name, err)
		if !o.Failover || ctx.Err() != nil {
			return nil, err
		}
		t.openErr = err
	} else if err := t.restarts.lost(t.process, causeRestart); err != nil {
		return nil, err
	}

	options := t.options
	options.DialFunc = t.restarts.dial
	t.client, err = beanstalkd.New(options)
	return t, err
}

// probe queries the server's maximum job size. If mark is set, it also records the start position in
// t.mark. It returns the result of volatileProcess.
func (t *tube) probe(ctx context.Context, mark bool) (process string, err error) {
	c, err := beanstalkd.New(t.options)
	if err != nil {
		return "", err
	}
	defer func() { err = errors.Join(err, closeAndWait(c)) }()
	stats, err := c.Stats(ctx)
	if err != nil {
		return "", err
	}
	if n, err := stats.Int("max-job-size"); err == nil && n > 0 {
		t.options.MaxJobSize = int(min(n, maxJob))
	}
	if mark {
		id, err := t.putMark(ctx)
		t.mark = strconv.FormatUint(id, 10)
		return volatileProcess(stats), err
	}
	return volatileProcess(stats), nil
}

// put is the command that stores one job in a tube. It is stored in the job's ticket and reused
// with it, so that a job costs no allocation.
type put struct {
	beanstalkd.Put
	t       *tube
	ticket  *submit.Ticket
	done    submit.Done
	body    []byte
	process string // the restartCheck's process that has replied
}

// Traits implements submit.Target.
func (t *tube) Traits(submit.Job) submit.Traits {
	return submit.Traits{Bare: t.spec.body == bodyPayload, JSONNames: t.spec.body == bodyJob}
}

// Submit implements submit.Target.
func (t *tube) Submit(ctx context.Context, job submit.Job, ticket *submit.Ticket, done submit.Done) (err error) {
	p, _ := ticket.Carrier.(*put)
	if p == nil {
		p = &put{t: t}
		p.Priority = t.spec.priority
		p.Delay = t.spec.delay
		p.TTR = t.spec.ttr
		p.Replay, p.Budget = t.retries > 0, t.retries
		ticket.Carrier = p
	}
	p.ticket, p.done = ticket, done
	if p.body, err = t.spec.body.append(p.body[:0], job); err != nil {
		return err
	}
	if limit := cmp.Or(t.options.MaxJobSize, beanstalkd.DefaultMaxJobSize); len(p.body) > limit { // the client checks only a bare Put
		return &fdengine.CallError{Fate: fdengine.NotSent, Class: fdengine.ErrTooLarge,
			Cause: fmt.Errorf("%w: it has %d bytes, and the server's limit is %d", beanstalkd.ErrJobTooBig, len(p.body), limit)}
	}
	p.Body = p.body
	return t.client.Submit(ctx, p, p)
}

// DecodeReply implements fdengine.Command. Unlike Complete, it runs before the next connection is dialed.
func (p *put) DecodeReply(r fdengine.Reply) error {
	p.process = p.t.restarts.current()
	return p.Put.DecodeReply(r)
}

// Complete implements fdengine.Completion.
func (p *put) Complete(_ fdengine.Command, err error) {
	t, done := p.ticket, p.done
	t.Sends = p.Sends
	if err != nil {
		t.Sends = max(t.Sends, sends(err))
	} else {
		p.t.newest.Store(max(p.t.newest.Load(), p.ID)) // no race: completions run one at a time
		p.t.restarts.record(p.process, t.Line)
		if p.t.places != nil {
			var place [64]byte
			p.t.places.Stored(t.Line, view(appendTubePlace(place[:0], p.ID, p.process)))
		}
		if p.Buried {
			p.t.buried.Add(1)
		}
	}
	p.ticket = nil
	p.done = nil
	p.Body = nil
	if cap(p.body) > maxKept {
		p.body = nil
	}
	done.Done(t, err)
}

// Shutdown implements submit.Target. ReadBack still works after it.
func (t *tube) Shutdown(ctx context.Context) error {
	var lost error
	if ctx.Err() == nil {
		lost = t.checkRestart(ctx)
	}
	_, err := t.client.Shutdown(ctx)
	return errors.Join(lost, err)
}

// Parts implements Target.
func (t *tube) Parts() []Part {
	p := Part{Name: t.name, Mark: t.mark, Epoch: t.process}
	if t.openErr != nil {
		p.Warning = fmt.Sprintf("could not be used at the start: %v", t.openErr)
	}
	if n := t.buried.Load(); n > 0 {
		p.Warning = fmt.Sprintf("%d jobs were stored but buried because beanstalkd ran out of memory: kick them", n)
		p.Doubt = tally.JobsBuried
	}
	return []Part{p}
}

// Engine implements Target.
func (t *tube) Engine() fdengine.Stats { return t.client.Usage().Engine }

// Close implements Target.
func (t *tube) Close() error { return closeAndWait(t.client) }

// maxJob is the largest max-job-size, in bytes, that the client adopts from a server.
const maxJob = 64 << 20

const (
	markTube  = "jobsub-mark" // tube for marker jobs, which exist briefly to obtain an id
	markDelay = time.Hour     // keeps workers from reserving a marker job
)

// putMark puts a marker job that no worker can reserve, deletes it and returns its id. Earlier jobs
// have lower ids, and later jobs have higher ones.
func (t *tube) putMark(ctx context.Context) (id uint64, err error) {
	o := t.options
	o.Tube = markTube
	c, err := beanstalkd.New(o)
	if err != nil {
		return 0, err
	}
	defer func() { err = errors.Join(err, closeAndWait(c)) }()
	if id, err = c.Put(ctx, &beanstalkd.Put{Delay: markDelay}); err != nil {
		return 0, err
	}
	return id, c.Do(ctx, beanstalkd.Delete(id))
}
