package target

import (
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/redis"
)

// retryingCmd is a Redis command that is retried while the server is temporarily unable to serve, as
// when it was demoted to a replica or is loading its data. Retries stop at the outage limit. If the
// command is a script, it must meet the requirements of redis.RefusedWhole.
type retryingCmd struct {
	redis.Cmd
	refused bool // the last reply was a temporary refusal; at completion, this means that retries timed out
}

// Spec implements fdengine.Speccer.
func (p *retryingCmd) Spec() fdengine.Spec { return redis.RefusedWhole{Cmd: &p.Cmd}.Spec() }

// Verdict implements fdengine.Verdicter.
func (p *retryingCmd) Verdict(frames []byte, maybe bool) fdengine.Verdict {
	v := redis.RefusedWhole{Cmd: &p.Cmd}.Verdict(frames, maybe)
	p.refused = v.Then == fdengine.RetryHere
	return v
}
