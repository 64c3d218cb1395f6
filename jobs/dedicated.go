package jobs

// Dedicated returns a new Client with its own connection and the options of c, except that it does
// not join as a member. Use it for a lease request that waits for work, which would delay every
// other request of c. Closing the new Client withdraws that request. The caller must close it.
func (c *Client) Dedicated() (*Client, error) {
	o := c.o
	o.Member = nil
	o.OnEvent = nil
	o.wait = leaseWait
	return New(o)
}
