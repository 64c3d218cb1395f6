package fdengine

import (
	"context"
	"time"

	"github.com/fdengine/fullduplex/carry"
	"github.com/fdengine/fullduplex/internal/attempt"
)

// stateOf separates the state of a continued call from the caller's own context. The state is nil
// for an ordinary submission.
func stateOf(ctx context.Context) (context.Context, *attempt.State) {
	if a, ok := ctx.(*attempt.Context); ok {
		return a.Context, &a.State
	}
	return ctx, nil
}

// resume applies the state of a continued call to c, which is encoded. timeout is the command's own.
// It returns an error if no time is left.
func (e *Engine) resume(c *call, timeout time.Duration, a *attempt.State) error {
	if a.Timeout > 0 && (timeout <= 0 || a.Timeout < timeout) {
		timeout = a.Timeout
	}
	if timeout > 0 {
		now := time.Duration(e.now())
		began := now
		if !a.Began.IsZero() {
			began = a.Began.Sub(e.base)
		}
		if now-began >= timeout {
			return notSent(ErrTimeout, context.DeadlineExceeded)
		}
		c.tightenDeadline(began + min(timeout, maxDuration))
	}
	if c.spec.FailFast = c.spec.FailFast || a.FailFast; a.NoReplay {
		c.spec.Class = carry.NoRetry
	}
	if a.History != (attempt.History{}) {
		c.charged, c.maybe = int32(a.Charged), a.Maybe
		c.sends.Store(int32(a.Sends))
	}
	if len(a.Prefix.Requests) > 0 {
		c.needDetails()
		c.setPrefix(Hint{Prefix: a.Prefix.Requests, Frames: a.Prefix.Frames})
	}
	return nil
}

// fallBack replaces the request of a refused call with its second form, and reports whether it has
// one. The new request comes from the engine's copy, so the command's arguments are not read again.
func (r *reader) fallBack(c *call) bool {
	f, ok := c.cmd.(attempt.Fallback)
	if !ok {
		return false
	}
	r.boundary = "Fallback"
	at := c.prefix.bytes
	request := f.Fallback(c.request[at:])
	if request != nil {
		spec := c.cmd.(Speccer).Spec()
		c.spec.Opaque, c.spec.Frames = spec.Opaque, int32(max(spec.Frames, 1))+c.prefix.frames
		c.spec.Preamble = at + int32(c.cmd.(Preambler).Preamble(request))
		c.request = append(c.request[:at], request...)
	}
	r.boundary = ""
	return request != nil
}
