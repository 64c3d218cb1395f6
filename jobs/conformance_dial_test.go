package jobs

import (
	"context"
	"net"

	"github.com/fdengine/fullduplex/cluster"
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/pool"
)

// NewThrough is like New, but connects to the leader at addr through dial. Options has no field for
// a dial function.
func NewThrough(addr string, dial func(ctx context.Context, network, addr string) (net.Conn, error)) (c *Client, err error) {
	c = &Client{o: Options{Addrs: []string{addr}, waits: newWaits()}, done: make(chan struct{})}
	po := c.o.pool(nil)
	po.Addr, po.DialFunc = addr, dial
	if c.pool, err = pool.New(po); err != nil {
		return nil, err
	}
	if c.engine, err = fdengine.New(c.o.engine(c.pool)); err != nil {
		return nil, err
	}
	c.masters = cluster.NewMasters(cluster.MastersOptions{Addrs: c.o.Addrs, Ask: c.o.ask})
	go c.run()
	return c, nil
}
