package main

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"github.com/fdengine/fullduplex/cluster"
	"github.com/fdengine/fullduplex/pool"
)

// requirePrimary is a handshake that fails on a standby. memcached has no roles, so in this example
// an operator stores the key "primary" on one server.
func requirePrimary(ctx context.Context, d *pool.Dial) error {
	err := exchange(ctx, d.Conn, get("primary"))
	if errors.Is(err, ErrMiss) {
		return cluster.ErrClusterNotReady
	}
	return err
}

// askRole asks one server for its role, on a temporary connection.
func askRole(ctx context.Context, addr string) (cluster.Role, error) {
	conns, err := pool.New(pool.Options{Addr: addr, Handshake: requirePrimary})
	if err != nil {
		return cluster.Role{}, err
	}
	defer conns.Close()
	conn, err := conns.Lease(ctx)
	switch {
	case errors.Is(err, cluster.ErrClusterNotReady):
		return cluster.Role{}, nil
	case err != nil:
		return cluster.Role{}, err
	}
	conns.Remove(conn, nil)
	return cluster.Role{Primary: true}, nil
}

// newFailoverClient returns a client that follows the primary among addrs.
func newFailoverClient(addrs []string) (c *client, err error) {
	masters := cluster.NewMasters(cluster.MastersOptions{
		Addrs: addrs,
		Ask:   askRole,
		Moved: func(addr string) { c.conns.Moved(addr, true) }, // not called before the first dial
	})
	if c, err = newClient(pool.Options{Find: masters.Find, Handshake: requirePrimary}); err != nil {
		masters.Close()
		return nil, err
	}
	go func() {
		<-c.Done()
		masters.Close()
	}()
	return c, nil
}

// newRotatingClient returns a client for servers that have no primary. After a failure it dials the
// next of addrs, which must not be empty.
func newRotatingClient(addrs []string) (*client, error) {
	var at atomic.Uint64
	find := func(ctx context.Context, failed bool) (string, error) {
		n := uint64(len(addrs))
		if failed && at.Add(1)%n == 0 { // a new address ends the engine's backoff, so pause after each round
			select {
			case <-time.After(250 * time.Millisecond):
			case <-ctx.Done():
			}
		}
		return addrs[at.Load()%n], nil
	}
	return newClient(pool.Options{Find: find, DialTimeout: time.Second})
}
