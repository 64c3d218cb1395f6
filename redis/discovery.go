package redis

// initDiscovery prepares c to find its primary. New calls it before it makes the pools.
func (c *Client) initDiscovery() {
	if c.finder = c.options.finder(c.moved); c.finder != nil {
		c.options.find = c.finder.Find
	}
}

// startDiscovery starts the background role checks. New calls it when c is complete.
func (c *Client) startDiscovery() {
	if c.finder != nil {
		go watch(c.finder.Done(), c.Masters, c.finder.Refresh)
	}
}

// stopDiscovery stops the role checks and waits for their goroutines.
func (c *Client) stopDiscovery() {
	if c.finder != nil {
		c.finder.Close()
		<-c.finder.Done()
	}
}

// RefreshTopology makes the client check soon which server is the primary, or reload the slot map
// of a cluster. It does not block. The client does this by itself for the replies that it reads;
// call it for a READONLY or MOVED reply read from [Conn.NetConn].
func (c *Client) RefreshTopology() {
	switch {
	case c.router != nil:
		c.router.refresher.Refresh("")
	case c.pool.router != nil:
		c.pool.router.refresher.Refresh("")
	case c.finder != nil:
		c.finder.Refresh()
	}
}
