package target

import (
	"context"
	"errors"
	"strings"

	"github.com/fdengine/fullduplex/carry"
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/jobs/submit"
	"github.com/fdengine/fullduplex/redis"
)

// maxKept is the capacity, in bytes, of the largest buffer that a reused command keeps for its next
// job.
const maxKept = 16 << 10

// push is the command that adds one job to a stream or a list. It is stored in the job's ticket and
// reused with it, so that a job costs no allocation.
type push struct {
	retryingCmd
	t      *server
	ticket *submit.Ticket
	done   submit.Done

	once       bool   // the job is added by the deduplicating script
	fullScript bool   // the command is EVAL with the script's text, not EVALSHA
	keys       bool   // the command passes the script's keys in KEYS
	maybe      bool   // an earlier command for this job may have run
	sends      int    // number of sends by earlier commands for this job
	body       []byte // encoded element, if the target is a list
	job        submit.Job
	kept       []byte // backs the job's byte slices, in case the script must be resent with EVAL
}

// build prepares p to add job. The job's bytes must stay valid until p has been submitted.
func (p *push) build(t *server, job submit.Job, ticket *submit.Ticket, done submit.Done) error {
	p.t, p.ticket, p.done = t, ticket, done
	p.once, p.maybe, p.sends = ticket.Traits.Once, false, 0
	p.refused = false
	if p.once {
		p.kept, job = copyJob(p.kept, job)
		p.job = job
	}
	return p.encode(job, !t.loaded.Load())
}

// encode builds the Redis command for job. A job that is deduplicated by id uses the script, with
// EVAL if whole is set and EVALSHA otherwise. The script is idempotent, so it is retried by
// default. A plain XADD or RPUSH is not, so it is retried only if the user asked for retries and
// thereby accepted duplicates.
func (p *push) encode(job submit.Job, whole bool) (err error) {
	t := p.t
	verb := t.verb()
	if t.list {
		if p.body, err = t.body.append(p.body[:0], job); err != nil {
			return err
		}
	}
	if p.once {
		if p.fullScript = whole; whole {
			p.Reset("EVAL").Arg(script)
		} else {
			p.Reset("EVALSHA").Arg(scriptDigest)
		}
		if p.keys = !t.writeOnly.Load(); p.keys {
			p.Arg("2").Arg(t.key).Arg(t.idsKey)
		} else {
			p.Arg("0")
		}
		p.Arg(t.key).Arg(t.idsKey).ArgBytes(job.ID).Arg(verb)
	} else {
		p.Reset(verb).Arg(t.key)
	}
	t.appendJob(&p.Cmd, job, p.body)
	retries := t.retries.of(p.once)
	p.WithClass(carry.NoRetry)
	if retries > 0 {
		p.WithClass(carry.Replay).WithBudget(retries)
	}
	return nil
}

// Key returns the key that routes the command in a cluster, even if the script declares no keys.
func (p *push) Key() (key []byte, ok bool) { return p.t.slotKey, true }

// known is the script's reply when the id already existed and nothing was added.
const known = ":0\r\n"

// DecodeReply implements fdengine.Command.
func (p *push) DecodeReply(r fdengine.Reply) error {
	p.ticket.Sends = p.sends + r.Sends
	p.maybe = p.maybe || r.Maybe
	p.ticket.Known = p.once && string(r.Frame) == known
	return p.Cmd.DecodeReply(r)
}

// completions routes the engine's outcomes to the tickets. One value serves all commands.
type completions struct{}

// Complete implements fdengine.Completion.
func (completions) Complete(cmd fdengine.Command, err error) { cmd.(*push).complete(err) }

func (p *push) complete(err error) {
	if p.once {
		if p.resendWithEval(err) {
			return
		}
		if err == nil && p.fullScript {
			p.t.loaded.Store(true)
		}
	}
	if err != nil && denied(err) {
		err = p.t.explainAddDenial(err, p.once)
	}
	if p.refused && errors.As(err, new(*redis.ServerError)) {
		err = p.refusedForTooLong(err)
	} else if p.once {
		if err != nil && p.maybe && fdengine.FateOf(err) != carry.MaybeExecuted {
			err = &fdengine.CallError{Fate: carry.MaybeExecuted, Sends: p.sends, Cause: err}
		}
	}
	t, done := p.ticket, p.done
	if err != nil {
		t.Sends = max(t.Sends, p.sends+sends(err))
	}
	p.release()
	done.Done(t, err)
}

// refusedForTooLong returns an ErrUnavailable for a command that the server kept refusing until its
// retries timed out. err is the last refusal. The job's fate is NotSent, unless some send got no
// reply and so may have run.
func (p *push) refusedForTooLong(err error) error {
	e := &fdengine.CallError{Fate: carry.NotSent, Sends: p.ticket.Sends, Class: fdengine.ErrUnavailable, Cause: err}
	if p.maybe || fdengine.FateOf(err) == carry.MaybeExecuted {
		e.Fate = carry.MaybeExecuted
	}
	return e
}

// resendWithEval resends the job with EVAL if err shows that the script did not run, and reports whether
// it did so. That happens if the server lacks the script, as after a restart or failover, or if the
// user may not read the declared keys.
func (p *push) resendWithEval(err error) bool {
	if err == nil {
		return false
	}
	switch se := refusal(err); {
	case !p.fullScript && (se.Code == "NOSCRIPT" || se.Code == "ERR" && strings.HasPrefix(se.Message, "NOSCRIPT")):
		p.t.loaded.Store(false)
	case p.keys && se.Code == "NOPERM" && !strings.HasPrefix(se.Message, inScript):
		p.t.writeOnly.Store(true)
	default:
		return false
	}
	p.sends = p.ticket.Sends
	p.maybe = p.maybe || fdengine.FateOf(err) == carry.MaybeExecuted
	if err := p.encode(p.job, true); err != nil {
		return false // unreachable: the same job was encoded before
	}
	p.t.resender.add(func() {
		// Submit blocks only until the queue has room or the client is closed.
		if err := p.t.client.Submit(context.Background(), p, completions{}); err != nil {
			p.complete(err)
		}
	})
	return true
}

// release drops the references that p must not hold once Done is called, and frees large buffers.
func (p *push) release() {
	p.ticket, p.done, p.job = nil, nil, submit.Job{}
	if cap(p.kept) > maxKept {
		p.kept = nil
	}
	if cap(p.body) > maxKept {
		p.body = nil
	}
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
