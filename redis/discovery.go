package redis

import (
	"context"

	"github.com/fdengine/fullduplex/pool"
)

// initDiscovery prepares c to find its primary. New calls it before it makes the pools.
func (c *Client) initDiscovery() {
	if c.finder = c.options.finder(c.moved); c.finder != nil {
		c.options.find = c.finder.Find
	}
	c.options.roles = &roleChecker{client: c, suspect: make(chan *pool.Conn, 1)}
	c.options.cursors, c.options.fires = new(cursorLog), new(fireState)
	if c.options.ReplicaReads {
		c.options.replicas = newReplicaSet(c)
	}
}

// startDiscovery starts the background role checks. New calls it when c is complete.
func (c *Client) startDiscovery() {
	r := c.options.roles
	ctx, cancel := context.WithCancel(context.Background())
	r.cancel = cancel
	if s := c.options.replicas; s != nil {
		r.running.Go(s.run)
	}
	if c.pool.router != nil {
		return
	}
	if c.options.find == nil {
		c.moved(c.options.Addr, false) // else the first dial counts as a move, which skips the next backoff
		c.allowBare()
		r.running.Go(func() { c.recheckBare(ctx) })
	}
	r.running.Go(func() { r.run(ctx) })
	if c.finder != nil {
		r.running.Go(func() { watch(ctx.Done(), c.Masters, c.finder.Refresh) })
		if c.options.MasterName == "" {
			r.running.Go(func() { r.poll(ctx) })
		}
	}
}

// stopDiscovery stops the role checks and waits for their goroutines.
func (c *Client) stopDiscovery() {
	c.options.roles.cancel()
	c.options.roles.running.Wait()
	if c.finder != nil {
		c.finder.Close()
		<-c.finder.Done()
	}
}

// RefreshTopology makes the client check soon which server is the primary, or reload the slot map
// of a cluster. It does not block. The client does this by itself for the replies that it reads;
// call it for a READONLY or MOVED reply read from [Conn.NetConn].
func (c *Client) RefreshTopology() {
	if c.router != nil {
		c.router.refresher.Refresh("")
		return
	}
	c.options.roles.trigger(nil)
}
