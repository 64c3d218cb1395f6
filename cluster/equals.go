package cluster

import (
	"context"
	"errors"
	"sync/atomic"

	"github.com/fdengine/fullduplex/cluster/policy"
	"github.com/fdengine/fullduplex/fdengine"
)

// Doer is what Equals needs of a client.
type Doer interface {
	Do(ctx context.Context, cmd fdengine.Command) error
}

// Equals are independent servers, each with its client C, of which any may run a command: several
// beanstalkd with the same workers, several caches. The one that served last gets the next command.
// Another one gets it only when that one has certainly not run it, and says that it takes no work now
// or cannot be reached. It is safe for concurrent use.
//
// A server that cannot be reached is given up when its client does: after fdengine.Options.MaxOutage,
// which is better short here, or at once for a command that is told to fail fast.
type Equals[C Doer] struct {
	clients []C
	answer  func(error) policy.Reason
	serving atomic.Int32
}

// NewEquals takes the clients in the order in which they are tried, and what their binding makes of a
// server's answers: beanstalkd.Recognise or redis.Recognise.
func NewEquals[C Doer](answer func(error) policy.Reason, clients ...C) (*Equals[C], error) {
	if len(clients) == 0 {
		return nil, errors.New("cluster: Equals needs at least one server")
	}
	return &Equals[C]{clients: clients, answer: answer}, nil
}

// Do runs cmd on one of the servers and returns the client of the last one that was tried, with its
// error. With a nil error that is where the command ran, and where a job that it put is.
func (e *Equals[C]) Do(ctx context.Context, cmd fdengine.Command) (at C, err error) {
	p := policy.Pool{Size: len(e.clients), First: int(e.serving.Load())}
	var attempted []int
	for {
		i, ok := policy.PickNext(p, attempted)
		if !ok {
			return at, err
		}
		at = e.clients[i]
		if err = at.Do(ctx, cmd); err == nil {
			if i != p.First {
				e.serving.Store(int32(i))
			}
			return at, nil
		}
		if ctx.Err() != nil || !policy.SafeOnly.Next(Classify(cmd, err, e.answer)) {
			return at, err
		}
		attempted = append(attempted, i)
	}
}

// Classify says why cmd, which may be nil when it ran no script, failed with err. What it calls
// policy.FailoverSafe was certainly not run and may go to another server, whatever its class. answer is
// that of NewEquals.
func Classify(cmd fdengine.Command, err error, answer func(error) policy.Reason) policy.Reason {
	r := policy.Result{Err: err}
	if err == nil {
		return policy.Classify(r, 0)
	}
	switch fdengine.FateOf(err) {
	case fdengine.NotSent:
		if errors.Is(err, fdengine.ErrUnavailable) {
			return policy.Classify(r, policy.UpstreamUnreachable)
		}
		return policy.Classify(r, policy.Unclassified)
	case fdengine.Answered:
		s, ok := cmd.(fdengine.Speccer)
		r.InDoubt = ok && s.Spec().Opaque
	default:
		r.InDoubt = true
	}
	return policy.Classify(r, answer(err))
}
