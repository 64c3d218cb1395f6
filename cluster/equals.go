package cluster

import (
	"context"
	"errors"
	"sync/atomic"

	"github.com/fdengine/fullduplex/cluster/policy"
	"github.com/fdengine/fullduplex/fdengine"
)

// Doer is the client of one server in an [Equals] group. Do must send cmd and wait for the result.
// Its error must let [fdengine.FateOf] determine whether cmd ran.
type Doer interface {
	Do(ctx context.Context, cmd fdengine.Command) error
}

// Equals is a failover group of independent servers, any of which can run a command, such as
// several beanstalkd servers with the same workers, or several caches. C is the client type. Each
// command goes first to the server that succeeded last. It fails over only if that server certainly
// did not run it, and is either unreachable or not accepting work. Equals is safe for concurrent
// use.
//
// A server counts as unreachable once its client stops waiting for a reconnect. The wait lasts for
// fdengine.Options.MaxOutage, so keep that option short. A command with fdengine.Spec.FailFast does
// not wait. A command's own timeout applies to each server in turn, so that a dead server leaves time
// for the next. A server that refuses the command until that timeout counts as not accepting work.
// Use the deadline of the context to bound the whole call.
type Equals[C Doer] struct {
	clients   []C
	recognise func(error) policy.Reason
	// preferred is the index of the client to try first: the last one to run a command
	// successfully.
	preferred atomic.Int32
}

// NewEquals returns an [Equals] over clients whose servers can all do the same work. It tries them
// in the given order, moving on when a server certainly did not run a command and is unreachable or
// not accepting work. recognise classifies the servers' error replies; pass beanstalkd.Recognise or
// redis.Recognise. If it is nil, no error reply causes a failover. Otherwise, a refusal that the client
// has retried until the command's timeout counts as not accepting work, and recognise is not asked.
func NewEquals[C Doer](recognise func(error) policy.Reason, clients ...C) (*Equals[C], error) {
	if len(clients) == 0 {
		return nil, errors.New("cluster: Equals needs at least one server")
	}
	return &Equals[C]{clients: clients, recognise: recognise}, nil
}

// Do runs cmd on one of the servers, and moves on to the next after a failure where that is safe.
// It returns the client that it tried last, and that client's error. Send follow-up commands to the
// same client, for example to delete a job that cmd stored there.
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

// Classify returns the reason why cmd failed with err, so that the caller can decide whether to try
// another server. If the reason's Kind is policy.FailoverSafe, the command certainly did not run
// and may be sent elsewhere, even if it is not idempotent.
//
// The recognise function maps a server's error reply to a reason, as in [NewEquals].
//
// The cmd argument is needed only for a command that may have changed data despite an error reply,
// such as a script; those set fdengine.Spec.Opaque. For any other command, cmd may be nil.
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
		if recognise != nil && refusedUntilTimeout(err) {
			return policy.Classify(r, policy.NotAccepting)
		}
		return policy.Classify(r, policy.Unclassified)
	case fdengine.Answered:
		s, ok := cmd.(fdengine.Speccer)
		r.InDoubt = ok && s.Spec().Opaque
	default:
		r.InDoubt = true
	}
	if recognise == nil {
		return policy.Classify(r, policy.Unclassified)
	}
	return policy.Classify(r, recognise(err))
}

// refusedUntilTimeout reports whether a command timed out while it was being retried after a refusal.
// A timeout alone says nothing about the server.
func refusedUntilTimeout(err error) bool {
	e, ok := errors.AsType[*fdengine.CallError](err)
	return ok && e.Class == fdengine.ErrTimeout && e.Refusal != ""
}
