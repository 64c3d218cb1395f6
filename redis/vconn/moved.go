package vconn

import (
	"cmp"
	"context"
	"time"

	"github.com/fdengine/fullduplex/internal/ctxtime"
	"github.com/fdengine/fullduplex/internal/netdial"
)

// Subscriptions and blocked commands follow a moved name after their backend's shared connection,
// but an idle backend does not reconnect. A PING makes it do so if its connection is dead. A working
// one stays, since the other server may have come from a stale DNS answer.

// moveWait keeps that reconnect from sharing the DNS answer, or a short spell of stale ones.
const moveWait = 2 * time.Second

// reportMove tells the backends that last reached another server under the name of server.
func (b *backend) reportMove(server serverID) {
	if b.dialer.Options.DialFunc != nil || !netdial.IsName(cmp.Or(b.session.addr.network, "tcp"), server.dialed) {
		return
	}
	for _, other := range b.dialer.backends() {
		if other.servers.differs(server) {
			select {
			case other.moved <- struct{}{}:
			default:
			}
		}
	}
}

// pingAfterMoves returns when ctx is done.
func (b *backend) pingAfterMoves(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-b.moved:
			if b.client.Engine() != nil && ctxtime.Sleep(ctx, moveWait) { // a cluster client follows its slot map
				_ = b.client.Ping(ctx) // only the reconnect matters
			}
		}
	}
}
