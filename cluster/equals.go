package cluster

import (
	"context"
	"errors"
	"sync/atomic"

	"github.com/fdengine/fullduplex/cluster/policy"
	"github.com/fdengine/fullduplex/fdengine"
)

// Doer is the client interface that [Equals] requires.
type Doer interface {
	Do(ctx context.Context, cmd fdengine.Command) error
}

// Equals is a failover group of independent servers, any of which can run a command, such as
// several beanstalkd servers with the same workers, or several caches. C is the client type. Each
// command goes first to the server that succeeded last. It fails over only if that server certainly
// did not run it, and is either unreachable or not accepting work. Equals is safe for concurrent
// use.
//
// A server counts as unreachable when its client gives up: after fdengine.Options.MaxOutage, which
// should therefore be short, or immediately for a FailFast command.
type Equals[C Doer] struct {
	clients   []C
	recognise func(error) policy.Reason
	preferred atomic.Int32 // index in clients of the server that succeeded last
}

// NewEquals returns a failover group that tries clients in the given order. recognise classifies
// the servers' error replies; pass beanstalkd.Recognise or redis.Recognise.
func NewEquals[C Doer](recognise func(error) policy.Reason, clients ...C) (*Equals[C], error) {
	if len(clients) == 0 {
		return nil, errors.New("cluster: Equals needs at least one server")
	}
	return &Equals[C]{clients: clients, recognise: recognise}, nil
}

// Do runs cmd on one of the servers. It returns the client and the error of the last attempt. If
// err is nil, at is the client of the server that ran cmd, and that holds any job that cmd stored.
func (e *Equals[C]) Do(ctx context.Context, cmd fdengine.Command) (at C, err error) {
	p := policy.Pool{Size: len(e.clients), First: int(e.preferred.Load())}
	var attempted []int
	for {
		i, ok := policy.PickNext(p, attempted)
		if !ok {
			return at, err
		}
		at = e.clients[i]
		if err = at.Do(ctx, cmd); err == nil {
			if i != p.First {
				e.preferred.Store(int32(i))
			}
			return at, nil
		}
		if ctx.Err() != nil || !policy.SafeOnly.Next(Classify(cmd, err, e.recognise)) {
			return at, err
		}
		attempted = append(attempted, i)
	}
}

// Classify returns the reason why cmd failed with err. If the reason's kind is policy.FailoverSafe,
// the command certainly did not run and may be sent to another server, even if it is not
// idempotent. cmd may be nil unless it is opaque, as a script is. recognise classifies error
// replies, as in [NewEquals].
func Classify(cmd fdengine.Command, err error, recognise func(error) policy.Reason) policy.Reason {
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
	return policy.Classify(r, recognise(err))
}
