package vconn

import (
	"cmp"
	"context"
	"slices"
	"sync"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/redis"
)

// outcomes are the results of one request on several masters.
type outcomes struct {
	replies [][]byte // of the masters that answered
	errs    []error  // of each master; nil if it answered
}

// broadcast runs a request on all masters of a cluster at once, so that one which has failed or
// stopped does not keep it from the others. dedicated avoids the shared connections.
func (w *worker) broadcast(r *redis.Request, dedicated bool) outcomes {
	masters := w.backend.client.Masters()
	w.waitFor(false, masters...)
	o := outcomes{replies: make([][]byte, len(masters)), errs: make([]error, len(masters))}
	var all sync.WaitGroup
	for i, master := range masters {
		x := exchangeOf(r)
		all.Go(func() {
			if dedicated || len(x.request) > maxShared {
				o.errs[i] = w.backend.doDedicated(w.ctx, master, x)
			} else {
				o.errs[i] = x.do(w.ctx, master)
			}
			if o.errs[i] == nil {
				o.replies[i] = x.reply
			}
		})
	}
	all.Wait()
	o.replies = slices.DeleteFunc(o.replies, func(reply []byte) bool { return reply == nil })
	return o
}

// doDedicated runs x, which leaves no state, on a connection of its own. It gives up on a silent
// master when the shared connection would.
func (b *backend) doDedicated(ctx context.Context, master *redis.Client, x *exchange) error {
	if err := awaitServer(ctx, master); err != nil {
		return err
	}
	lent, err := master.Lend(context.WithValue(ctx, forLink{}, true))
	if err != nil {
		return notSent(err)
	}
	defer lent.Close()
	if limit := cmp.Or(b.dialer.Options.Engine.ReadTimeout, defaultReadTimeout); limit > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, limit)
		defer cancel()
	}
	return lent.Do(ctx, x)
}

// refusal returns the first error reply, or nil. The client that KILL names is on one master at most.
func (o outcomes) refusal() []byte {
	for _, reply := range o.replies {
		if isError(reply) && !hasCode(reply, "ERR No such client") {
			return reply
		}
	}
	return nil
}

// reportFailure answers a request that a master has refused or missed, and reports whether there is
// such a master. err is what the request as a whole ends with if one has missed it.
func (w *worker) reportFailure(o outcomes, err error) (failed bool, _ error) {
	if refusal := o.refusal(); refusal != nil {
		w.pass(refusal)
		return true, nil
	}
	if err != nil {
		return true, w.fail(err, 1)
	}
	return false, nil
}

// unpause sends CLIENT UNPAUSE to all masters, because other commands avoid the paused one. A paused
// write may hold up a shared connection.
func (w *worker) unpause(r *redis.Request) error {
	o := w.broadcast(r, true)
	failed, err := w.reportFailure(o, fdengine.BatchError(o.errs...))
	if !failed {
		w.answer(replyOK)
	}
	return err
}
