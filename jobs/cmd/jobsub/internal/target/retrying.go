package target

import (
	"fmt"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/proxycode"
	"github.com/fdengine/fullduplex/redis"
)

// retryingCmd is a Redis command that is retried while the server is temporarily unable to serve, as
// when it was demoted to a replica, is loading its data, or is out of fdproxy's reach. Retries stop at
// the outage limit. If the command is a script, it must meet the requirements of redis.RefusedWhole.
type retryingCmd struct {
	redis.Cmd
	refused bool // the last reply was a temporary refusal; at completion, this means that retries timed out
}

// Spec implements fdengine.Speccer.
func (p *retryingCmd) Spec() fdengine.Spec { return redis.RefusedWhole{Cmd: &p.Cmd}.Spec() }

// Verdict implements fdengine.Verdicter.
func (p *retryingCmd) Verdict(frames []byte, maybe bool) fdengine.Verdict {
	v := verdictOf(frames, maybe)
	p.refused = v.Then == fdengine.RetryHere && v.Ran == fdengine.RanNo
	return v
}

// retrying is like retryingCmd, for a command that exists already.
type retrying struct{ *redis.Cmd }

// Spec implements fdengine.Speccer.
func (r retrying) Spec() fdengine.Spec { return redis.RefusedWhole{Cmd: r.Cmd}.Spec() }

// Verdict implements fdengine.Verdicter.
func (retrying) Verdict(frames []byte, maybe bool) fdengine.Verdict { return verdictOf(frames, maybe) }

// verdictOf judges the reply to one of this package's commands. None of its scripts returns fdproxy's
// codes, so the engine can treat UNAVAILABLE like a temporary refusal, and UNCERTAIN like a lost
// connection: it resends only an idempotent command, within its budget.
func verdictOf(frame []byte, maybe bool) fdengine.Verdict {
	switch errorCode(frame) {
	case proxycode.Unavailable:
		return fdengine.Verdict{Then: fdengine.RetryHere, Ran: fdengine.RanNo}
	case proxycode.Uncertain:
		return fdengine.Verdict{Then: fdengine.RetryHere, Ran: fdengine.RanMaybe}
	}
	return redis.RefusedWhole{}.Verdict(frame, maybe)
}

// errorCode returns the code of a simple error reply, or "" for any other frame.
func errorCode(frame []byte) string {
	if len(frame) == 0 || frame[0] != '-' {
		return ""
	}
	_, err := replyText(frame)
	return refusal(err).Code
}

// replyText returns the string in a frame, or its *redis.ServerError.
func replyText(frame []byte) (string, error) {
	var c redis.Cmd
	if err := c.Reset("EVAL").DecodeReply(fdengine.Reply{Frame: frame, Sends: 1}); err != nil {
		return "", err
	}
	return c.Text()
}

// isTransient reports whether err is a temporary refusal or an outage behind fdproxy, which the
// engine retries until the command times out.
func isTransient(err error) bool {
	e := refusal(err)
	return verdictOf(fmt.Appendf(nil, "-%s %s\r\n", e.Code, e.Message), false).Then != fdengine.Deliver
}
