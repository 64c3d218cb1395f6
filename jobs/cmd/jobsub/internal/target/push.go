package target

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/fdengine/fullduplex/carry"
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/jobs/cmd/jobsub/internal/submit"
	"github.com/fdengine/fullduplex/proto/resp"
	"github.com/fdengine/fullduplex/redis"
)

// maxKept is the capacity, in bytes, of the largest buffer that a reused command keeps for its next
// job.
const maxKept = 16 << 10

// push is the command that adds one job or a batch to a stream or a list. The jobs of a batch either
// all have ids, or are sent in one plain RPUSH and so have the same outcome. A push is reused
// through its job's ticket or batchPool, so that a job costs no allocation.
type push struct {
	retryingCmd
	t    *server
	jobs []pushedJob
	kept []byte // backs the byte slices of the jobs
	size int    // bytes that hold has counted toward the batch's limit

	pooled     bool // the push belongs to batchPool
	once       bool // the jobs are added by the deduplicating script
	fullScript bool // the command is EVAL with the script's text, not EVALSHA
	keys       bool // the command passes the script's keys in KEYS
	maybe      bool // an earlier command for these jobs may have run
	earlier    int  // number of sends by earlier commands for these jobs
	sends      int  // number of sends by all commands for these jobs
}

// pushedJob is one job of a push.
type pushedJob struct {
	ticket             *submit.Ticket
	done               submit.Done
	id, queue, payload []byte // set for the script only; for a list, payload is the encoded element
	refusal            error  // the script's error for this job alone
}

// build prepares p to add one job. The job's bytes must stay valid until p has been submitted.
func (p *push) build(t *server, job submit.Job, ticket *submit.Ticket, done submit.Done) error {
	p.begin(t, ticket.Traits.Once)
	if err := p.add(&job, ticket, done); err != nil {
		return err
	}
	p.encode(!t.loaded.Load())
	return nil
}

// begin empties p for new jobs.
func (p *push) begin(t *server, once bool) {
	p.t = t
	p.jobs = p.jobs[:0]
	p.kept = p.kept[:0]
	p.once = once
	p.maybe = false
	p.refused = false
	p.earlier = 0
	p.sends = 0
	p.size = 0
	if !once {
		p.Reset(t.verb()).Arg(t.key)
	}
}

// add appends a job to p. A plain XADD or RPUSH is never re-encoded, so the job goes directly into
// the command's arguments. A batched element needs no other copy, since it is small enough that
// ArgBytes copies it.
func (p *push) add(job *submit.Job, ticket *submit.Ticket, done submit.Done) (err error) {
	payload := job.Payload
	if at := len(p.kept); p.t.body == bodyJob {
		if p.kept, err = bodyJob.append(p.kept, *job); err != nil {
			return err
		}
		payload = p.kept[at:]
	} else if p.once {
		payload = p.keep(payload)
	}
	p.jobs = append(p.jobs, pushedJob{})
	j := &p.jobs[len(p.jobs)-1]
	j.ticket, j.done = ticket, done
	switch {
	case p.once:
		j.id, j.queue = p.keep(job.ID), p.keep(job.Queue)
		j.payload = payload
	case p.t.list:
		p.ArgBytes(payload)
	default:
		p.Arg("*").Arg("id").ArgBytes(job.ID).Arg("queue").ArgBytes(job.Queue).Arg("payload").ArgBytes(payload)
	}
	return nil
}

// keep returns a copy of b, since the script's call may be encoded after Target.Submit has returned.
func (p *push) keep(b []byte) []byte {
	p.kept = append(p.kept, b...)
	return p.kept[len(p.kept)-len(b):]
}

// encode completes the Redis command. Jobs that are deduplicated by id use the script, with EVAL if
// whole is set and EVALSHA otherwise. The script is idempotent, so it is retried by default. A
// plain XADD or RPUSH is not, so it is retried only if the user asked for retries and thereby
// accepted duplicates.
func (p *push) encode(whole bool) {
	if p.once {
		p.encodeScript(whole)
	}
	retries := p.t.retries.of(p.once)
	p.WithClass(carry.NoRetry)
	if retries > 0 {
		p.WithClass(carry.Replay).WithBudget(retries)
	}
}

func (p *push) encodeScript(whole bool) {
	t := p.t
	p.fullScript = whole
	if whole {
		p.Reset("EVAL").Arg(script)
	} else {
		p.Reset("EVALSHA").Arg(scriptDigest)
	}
	p.keys = !t.writeOnly.Load()
	if p.keys {
		p.Arg("2").Arg(t.key).Arg(t.idsKey)
	} else {
		p.Arg("0")
	}
	p.Arg(t.key).Arg(t.idsKey).Arg(t.verb())
	for i := range p.jobs {
		if j := &p.jobs[i]; t.list {
			p.ArgBytes(j.id).ArgBytes(j.payload)
		} else {
			p.ArgBytes(j.id).ArgBytes(j.queue).ArgBytes(j.payload)
		}
	}
}

// Key returns the key that routes the command in a cluster, even if the script declares no keys.
func (p *push) Key() (key []byte, ok bool) { return p.t.slotKey, true }

// known is the script's result when the id already existed and nothing was added.
const known = ":0\r\n"

// noteEntry records the id in the reply to a plain XADD.
func (p *push) noteEntry(frame []byte) {
	if p.t.newest == nil {
		return
	}
	r := resp.NewReader(frame)
	if id, err := r.Bytes(); err == nil {
		p.t.newest.Stored(p.jobs[0].ticket.Line, view(id))
	}
}

// DecodeReply implements fdengine.Command.
func (p *push) DecodeReply(r fdengine.Reply) error {
	p.sends = p.earlier + r.Sends
	p.maybe = p.maybe || r.Maybe
	if err := p.Cmd.DecodeReply(r); err != nil {
		return err
	}
	if !p.once {
		p.noteEntry(r.Frame)
		return nil
	}
	if len(p.jobs) == 1 {
		p.jobs[0].ticket.Known = string(r.Frame) == known
		return nil
	}
	if err := p.decodeResults(r.Frame); err != nil {
		return &fdengine.CallError{Fate: carry.MaybeExecuted, Sends: r.Sends, Cause: err}
	}
	return nil
}

// decodeResults reads the script's reply to a batch.
func (p *push) decodeResults(frame []byte) error {
	r := resp.NewReader(frame)
	if n, err := r.Array(); err != nil || n != len(p.jobs) {
		return cmp.Or(err, fmt.Errorf("%d results for %d jobs", n, len(p.jobs)))
	}
	for i := range p.jobs {
		result, err := r.Raw()
		if err != nil {
			return err
		}
		j := &p.jobs[i]
		j.ticket.Known = string(result) == known
		if result[0] != ':' {
			_, j.refusal = replyText(result)
			if j.refusal == nil {
				return fmt.Errorf("unexpected result %.40q", result)
			}
		}
	}
	return nil
}

// completions routes the engine's outcomes to the tickets. One value serves all commands.
type completions struct{}

// Complete implements fdengine.Completion.
func (completions) Complete(cmd fdengine.Command, err error) { cmd.(*push).complete(err) }

func (p *push) complete(err error) {
	if err != nil {
		p.sends = max(p.sends, p.earlier+sends(err))
		resent := p.once && (p.resendWithEval(err) || p.resendSingly(err))
		if resent {
			return
		}
		err = p.explain(err)
	} else if p.once && p.fullScript {
		p.t.loaded.Store(true)
	}
	if !p.pooled && cap(p.kept) > maxKept {
		p.kept = nil
	}
	pooled, jobs := p.pooled, p.jobs // the last Done hands an unpooled p back with its ticket
	for i := range jobs {
		ticket := jobs[i].ticket
		done := jobs[i].done
		outcome := err
		if err == nil && jobs[i].refusal != nil {
			outcome = p.explain(jobs[i].refusal)
		}
		ticket.Resent = p.maybe
		ticket.Sends, jobs[i] = p.sends, pushedJob{}
		done.Done(ticket, outcome)
	}
	if pooled {
		batchPool.Put(p)
	}
}

// explain converts the error of the command, or of one of its jobs, to the outcome of a job.
func (p *push) explain(err error) error {
	if denied(err) {
		err = p.t.explainAddDenial(err, p.once)
	}
	switch {
	case p.refused && errors.As(err, new(*redis.ServerError)):
		return p.refusedForTooLong(err)
	case p.once && p.maybe && fdengine.FateOf(err) != carry.MaybeExecuted:
		return &fdengine.CallError{Fate: carry.MaybeExecuted, Sends: p.earlier, Cause: err}
	}
	return err
}

// refusedForTooLong returns an ErrUnavailable for a command that the server kept refusing until its
// retries timed out. err is the last refusal. The job's fate is NotSent, unless some send got no
// reply and so may have run.
func (p *push) refusedForTooLong(err error) error {
	e := &fdengine.CallError{Fate: carry.NotSent, Sends: p.sends, Class: fdengine.ErrUnavailable, Cause: err}
	if p.maybe || fdengine.FateOf(err) == carry.MaybeExecuted {
		e.Fate = carry.MaybeExecuted
	}
	return e
}

// resendWithEval resends the jobs with EVAL if err shows that the script did not run, and reports whether
// it did so. That happens if the server lacks the script, as after a restart or failover, or if the
// user may not read the declared keys.
func (p *push) resendWithEval(err error) bool {
	switch se := refusal(err); {
	case !p.fullScript && (se.Code == "NOSCRIPT" || se.Code == "ERR" && strings.HasPrefix(se.Message, "NOSCRIPT")):
		p.t.loaded.Store(false)
	case p.keys && se.Code == "NOPERM" && !strings.HasPrefix(se.Message, inScript):
		p.t.writeOnly.Store(true)
	default:
		return false
	}
	p.resend(err)
	return true
}

// resendSingly handles a batch with ids that lost its connection at every send, which suggests that
// the link does not carry a request of that size. Later jobs are sent one by one. If the user has
// set no limit on resends, resendSingly also resends the batch's jobs one by one and returns true.
func (p *push) resendSingly(err error) bool {
	if len(p.jobs) == 1 || !errors.Is(err, fdengine.ErrBudget) && !errors.Is(err, fdengine.ErrPoisoned) {
		return false
	}
	p.t.unbatched.Store(true)
	if p.t.retries != 0 {
		return false
	}
	for i := range p.jobs {
		single := &push{t: p.t, jobs: p.jobs[i : i+1], once: true, maybe: p.maybe, sends: p.sends}
		single.resend(err)
	}
	return true
}

// resend submits the jobs again with EVAL, after their command has failed with err.
func (p *push) resend(err error) {
	p.earlier = p.sends
	p.maybe = p.maybe || fdengine.FateOf(err) == carry.MaybeExecuted
	p.encode(true)
	p.t.resender.add(func() {
		// Submit blocks only until the queue has room or the client is closed.
		if err := p.t.client.Submit(context.Background(), p, completions{}); err != nil {
			p.complete(err)
		}
	})
}

// sends returns how many times the command that failed with err was sent, or 0 if err is not a
// CallError.
func sends(err error) int {
	var ce *fdengine.CallError
	if errors.As(err, &ce) {
		return ce.Sends
	}
	return 0
}
