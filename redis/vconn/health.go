package vconn

import (
	"errors"
	"slices"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/redis"
)

// pingForProbe runs a health check's PING on a shared connection that other clients use. The
// check's own session might need a new connection, which a server at maxclients refuses. The done
// result is false if no such shared connection exists.
func (w *worker) pingForProbe() (done bool, err error) {
	masters := w.dialer.serving(w.addr)
	if len(masters) == 0 {
		return false, nil
	}
	w.waitFor(false, masters[0])
	x := single("PING")
	master, err := firstToAnswer(w.ctx, masters)
	if err == nil {
		err = w.share(master, x)
	}
	switch {
	case loginRefused(err), errors.Is(err, fdengine.ErrClosed):
		// Only the chosen shared connection has failed, not the server, so let the health check use
		// its own.
		return false, nil
	case err != nil:
		return true, w.fail(err, 1)
	}
	w.pass(x.reply)
	return true, nil
}

// serving returns the masters of the shared Redis clients for address a that virtual connections
// are using. If no such client is in use, it returns the connected masters of the unused ones.
// Responsive masters come first.
func (d *Dialer) serving(a addr) []*redis.Client {
	var used, unused []*redis.Client
	d.mu.Lock()
	for _, b := range d.mu.backends {
		switch client := b.opened(); {
		case client == nil || b.session.addr != a || !b.connected.Load():
		case b.refs > 0:
			used = append(used, client)
		default:
			unused = append(unused, client)
		}
	}
	d.mu.Unlock()
	clients := used
	if len(used) == 0 {
		clients = unused
	}
	var working, others []*redis.Client
	for _, client := range clients {
		for _, master := range client.Masters() {
			switch connected := master.Engine().Stats().State == running; {
			case connected && responsive(master):
				working = append(working, master)
			case connected || len(used) > 0:
				others = append(others, master)
			}
		}
	}
	return slices.Concat(working, others)
}
