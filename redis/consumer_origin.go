package redis

import (
	"context"
	"time"

	"github.com/fdengine/fullduplex/pool"
	"github.com/fdengine/fullduplex/redis/internal/stream"
)

// pendingRead finds the origin of the entries that a read on a dedicated connection returns. It travels
// in the read's context, under pendingReadKey.
type pendingRead struct {
	stream.Origin
	asked time.Time
}

type pendingReadKey struct{}

// startRead returns the origin of a read that is about to be sent, and the context for that read.
func (g *streamGroup) startRead(ctx context.Context) (context.Context, *stream.Origin) {
	read := &pendingRead{Origin: stream.Origin{History: g.history()}, asked: time.Now()}
	return context.WithValue(ctx, pendingReadKey{}, read), &read.Origin
}

// answeredOn records the connection that has carried the read. A shared connection to the same server
// reaches the same process if it is older than the read.
func (r *pendingRead) answeredOn(dedicated *Conn) {
	shared := dedicated.node.directConn()
	if shared != nil && shared.Created().Before(r.asked) && serverBehind(shared) == serverBehind(dedicated.conn) {
		r.Conn = shared
	}
}

// sharedOrigin returns the origin of a reply on the shared connection. If another connection carries the
// request, this one is gone or leads to the wrong node, and the engine sends nothing on it.
func (g *streamGroup) sharedOrigin() *stream.Origin {
	from := &stream.Origin{History: g.history()}
	client, ok := g.client.(*Client)
	if !ok || client.sharedCore() == nil {
		return from
	}

	keyMayMove := len(client.hooks.interceptors()) > 0 && len(client.backend.primaries()) > 1
	if !keyMayMove {
		from.Conn = client.backend.primaryOf([]byte(g.key)).directConn()
	}
	return from
}

// directConn returns the shared connection, or nil if there is none or it may outlast its server.
func (n *node) directConn() *pool.Conn {
	conn := n.pool.conn.Load()
	if !n.dial.Handshake.Peer.Direct() {
		return nil
	}
	return conn
}

// history returns the replication id that the server has last reported, or "".
func (g *streamGroup) history() string {
	if id := g.replicationID.Load(); id != nil {
		return *id
	}
	return ""
}
