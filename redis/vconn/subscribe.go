package vconn

import (
	"strings"
	"time"
)

// subscribeWait is the longest time that Write waits for a subscription to be confirmed.
const subscribeWait = time.Second

// changeSubscriptions runs the leading subscribe and unsubscribe commands of data in one round trip
// on the client's dedicated connection, and returns their length.
func (w *worker) changeSubscriptions(data []byte) (int, error) {
	data = data[:w.leadingSubscriptions(data)]
	l := w.held
	muted := w.muted

	written := false
	for r := range requests(data) {
		x := exchangeOf(&r)
		w.expectConfirmations(&r, x)
		if written {
			x.written = true
			w.partlyRan.Store(true)
			w.commitPart() // a message must not overtake the confirmation before it
		} else {
			x.request = data
			written = true
		}

		w.command = r.Name
		w.muted = muted
		if err := w.onHeld(l, x); err != nil {
			l.dirty.Store(true) // replies may be outstanding
			return len(data), err
		}
		w.passFromLink(&r, x, l)
	}

	w.settle(l)
	return len(data), nil
}

// leadingSubscriptions returns the length of the requests that changeSubscriptions can write
// together. The first always counts.
func (w *worker) leadingSubscriptions(data []byte) (n int) {
	unsubscribes := false
	for r := range requests(data) {
		// After its last subscription has ended, a client may subscribe at another master.
		mayMove := w.cluster && unsubscribes && r.Name == "SSUBSCRIBE"
		fits := n+len(r.Frame) <= maxReusedBuffer
		if n > 0 && (!w.changesSubscription(&r) || mayMove || !fits) {
			break
		}
		n += len(r.Frame)
		unsubscribes = unsubscribes || strings.HasSuffix(r.Name, "UNSUBSCRIBE")
	}
	return n
}

// noteSubscribeLocked records whether the client has written a subscribe command. It sees every
// request, so it avoids the command table.
func (c *Conn) noteSubscribeLocked(name []byte) {
	for _, command := range [...]string{"SUBSCRIBE", "PSUBSCRIBE", "SSUBSCRIBE"} {
		if len(name) == len(command) && strings.EqualFold(string(name), command) {
			c.mu.subscribing = true
		}
	}
}

// awaitSubscription waits until the queued requests are answered, for at most subscribeWait or half
// of the time until the write deadline. The requests stay queued in any case.
//
// A first subscription needs a dedicated connection, so a PUBLISH on the shared one would overtake
// it. Later ones do not wait, because go-redis delivers no message during a Write.
func (c *Conn) awaitSubscription() {
	for start := time.Now(); c.answersExpected(); {
		limit := subscribeWait
		if by := c.writeBy.Load(); by != 0 {
			limit = min(limit, timeFromNanos(by).Sub(start)/2)
		}

		select {
		case <-c.writable:
		case <-time.After(limit - time.Since(start)):
			return
		}
	}
}

// answersExpected reports whether requests are queued that wait for neither a blocking command nor
// the client's reads.
func (c *Conn) answersExpected() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	queued := c.mu.batch != nil || c.mu.in.Len() > 0
	return queued && c.mu.inErr == nil && !c.mu.identity.blocked && !c.behindLocked()
}
