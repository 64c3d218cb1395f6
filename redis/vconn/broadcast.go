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
	replies [][]byte // one per master that answered
	errs    []error  // one per master; nil if that master answered
}

// broadcast runs a request on all masters of a cluster in parallel, so that a failed or stalled
// master does not delay the others. If dedicated is set, it avoids the shared connections.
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

// doDedicated runs x on a dedicated connection to master, with the same read timeout as the shared
// connection. x must leave no state on the connection.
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

// refusal returns the first error reply, or nil. It ignores "No such client", because the client
// that a CLIENT KILL names exists on at most one master.
func (o outcomes) refusal() []byte {
	for _, reply := range o.replies {
		if isError(reply) && !hasCode(reply, "ERR No such client") {
			return reply
		}
	}
	return nil
}

// reportFailure reports whether a broadcast failed on any master, and if so passes the failure to
// the client. err is the error of the whole request if a master did not answer.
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

// unpause sends CLIENT UNPAUSE to all masters, because normal routing would avoid the paused one.
// It uses dedicated connections, since a paused write may be blocking a shared one.
func (w *worker) unpause(r *redis.Request) error {
	o := w.broadcast(r, true)
	failed, err := w.reportFailure(o, fdengine.BatchError(o.errs...))
	if !failed {
		w.answer(replyOK)
	}
	return err
}
