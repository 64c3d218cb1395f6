package redis

import (
	"cmp"
	"context"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/pool"
	"github.com/fdengine/fullduplex/redis/internal/discover"
)

// checkScans checks the cursors of the scans in cmd, which has ended with err, and returns its result. A Conn never
// changes its server, but a cursor can come from another connection, as in a loop that calls Watch for each page.
func (c *Conn) checkScans(ctx context.Context, cmd fdengine.Command, err error) error {
	if !c.lent() || ctx.Value(iterationKey{}) != nil { // OnConnect and iterators stay on their Conn
		return err
	}
	lender := &c.node.core
	if c.lender != nil {
		lender = &c.lender.core
	}
	scans := lender.newScanCall(cmd, cmd, c.node)
	if scans == nil || !scans.ran(err) || scans.firstToCheck() < 0 {
		return err
	}

	if c.server == "" {
		c.server = c.identify(ctx)
	}
	from := &location{master: c.node, conn: c.conn, server: c.server}
	for i := range scans.pages {
		scans.pages[i].from = from
	}
	return scans.check(err)
}

// identify returns the identity of c's server process. Without INFO the shared connection stands for the
// server, as it does for other calls, so that scans on several connections do not interrupt each other.
func (c *Conn) identify(ctx context.Context) string {
	if !c.node.dial.Handshake.Peer.Bare() {
		info := Build("INFO").Arg("server")
		if !serverAnswered(c.run(ctx, dedicatedCmd{info}, 0)) {
			return connIdentity(c.conn)
		}
		if id := discover.InfoValue(info.reply, "run_id"); id != "" {
			return id
		}
	}

	return connIdentity(cmp.Or(c.sharedConn(ctx), c.conn))
}

// sharedConn returns the shared connection of c's node, or nil if none can be made. A client that has used only
// dedicated connections has none yet. A new one counts only if c still works, since the server may have changed.
func (c *Conn) sharedConn(ctx context.Context) *pool.Conn {
	if shared := c.node.pool.conn.Load(); shared != nil {
		return shared
	}

	_ = c.node.engine.Do(ctx, Build("PING").FailFast())
	shared := c.node.pool.conn.Load()
	if shared == nil || !serverAnswered(c.run(ctx, dedicatedCmd{Build("PING")}, 0)) {
		return nil
	}
	return shared
}
