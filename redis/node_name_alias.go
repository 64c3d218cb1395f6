package redis

import (
	"context"
	"net"
	"sync"

	"github.com/fdengine/fullduplex/pool"
	"github.com/fdengine/fullduplex/redis/internal/discover"
)

// findAliases returns the serverBehind of each of conns whose server has the same run id as that of
// shared. A DNS answer may list only some of a server's addresses, or of the proxies before it.
func (n *node) findAliases(ctx context.Context, shared *pool.Conn, conns []*pool.Conn) (aliases []string) {
	ctx, cancel := context.WithTimeout(ctx, roleCheckTimeout)
	defer cancel()

	ids := make([]string, len(conns))
	var asking sync.WaitGroup
	for i, c := range conns {
		asking.Go(func() { ids[i] = n.runIDBehind(ctx, c) })
	}
	current := n.runIDBehind(ctx, shared)
	if current == "" {
		cancel()
	}
	asking.Wait()

	for i, id := range ids {
		if id != "" && id == current {
			aliases = append(aliases, serverBehind(conns[i]))
		}
	}
	return aliases
}

// runIDBehind returns the run id of the server of conn, or "". Since conn may be blocked, it asks on
// a temporary connection to the same IP address.
func (n *node) runIDBehind(ctx context.Context, conn *pool.Conn) string {
	if conn.ServerID != "" {
		return conn.ServerID
	}

	config := n.dial.At(conn.Addr()) // TLS verifies the name
	config.Pool.DialFunc = func(ctx context.Context, network, _ string) (net.Conn, error) {
		return n.options.ofDialer().Names.DialContext(ctx, network, conn.RemoteAddr().String())
	}
	config.Handshake.Identify = discover.RunIDQuery
	// A former server's failures say nothing about the current one.
	config.Handshake.Peer = nil
	config.Login = nil
	config.Pool.Logger = nil

	p, err := pool.New(config.PoolOptions())
	if err != nil {
		return ""
	}
	defer p.Close()
	probe, err := p.Lease(ctx)
	if err != nil {
		return ""
	}
	defer p.Remove(probe, nil)

	if ownAddr(probe) != ownAddr(conn) {
		return "" // a balancer sends new connections elsewhere
	}
	return probe.ServerID
}
