package jobs

// Dedicated returns a new Client with the options of c, except that it does not join. Use it for a
// lease that waits, which would delay every other request of c. Closing
// it withdraws that lease request. The caller must close it.
func (c *Client) Dedicated() (*Client, error) {
	o := c.o
	o.Member, o.OnEvent, o.wait = nil, nil, idle
	return New(o)
}
