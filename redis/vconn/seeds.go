package vconn

import (
	"context"
	"errors"
	"net/netip"
	"slices"
	"time"

	"github.com/fdengine/fullduplex/redis"
)

// The shared client for a new login or database has to discover the cluster, but the configured
// seed node may be down, or refuse it. It can then use the masters that the dialer's other clients
// already know.

// otherMasterTimeout limits how long a seed's refusal waits for the answer of another master.
const otherMasterTimeout = 2 * time.Second

// find is like redis.Open, but if the only configured server refuses the client, it tries another master.
func (b *backend) find(ctx context.Context, o redis.Options) (*redis.Client, error) {
	client, err := b.findFirst(ctx, o)
	if len(o.Addrs) > 1 || !masterRefused(err) {
		return client, err
	}
	seed := o.Addr
	if len(o.Addrs) == 1 {
		seed = o.Addrs[0]
	}
	ctx, cancel := context.WithTimeout(ctx, otherMasterTimeout)
	defer cancel()
	others := slices.DeleteFunc(b.answeringAddrs(ctx), func(addr string) bool { return addr == seed })
	if _, err := netip.ParseAddrPort(seed); err == nil { // a host name may stand for either of them
		others = others[:min(len(others), 1)]
	}
	if client, _ := openThrough(ctx, o, others); client != nil {
		return client, nil
	}
	return nil, err
}

// findFirst is like redis.Open, but if the configured servers are slow it also tries the masters
// known to the dialer's other shared clients.
func (b *backend) findFirst(ctx context.Context, o redis.Options) (*redis.Client, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	type result struct {
		client *redis.Client
		err    error
	}
	other := make(chan result, 1)
	timer := time.AfterFunc(slowMasterDelay, func() {
		client, err := openThrough(ctx, o, b.answeringAddrs(ctx))
		if client != nil || errors.As(err, new(*redis.ServerError)) {
			cancel()
		} else {
			err = nil
		}
		other <- result{client, err}
	})
	client, err := redis.Open(ctx, o)
	if timer.Stop() {
		return client, err
	}
	cancel()
	switch r := <-other; {
	case err == nil:
		discard(r.client)
	case r.client != nil || r.err != nil:
		return r.client, r.err
	}
	return client, err
}

// openThrough opens the cluster through the masters at addrs. It returns nil, nil if there are none.
func openThrough(ctx context.Context, o redis.Options, addrs []string) (*redis.Client, error) {
	if len(addrs) == 0 {
		return nil, nil
	}
	client, err := redis.Open(ctx, withAddr(o, addrs[0])) // unlike NewCluster below, Open connects and so detects a refused login
	if len(addrs) > 1 && masterRefused(err) {
		client, err = redis.Open(ctx, withAddr(o, addrs[1]))
	}
	defer discard(client)
	if err != nil || client.Engine() != nil {
		return nil, err
	}
	if o.Addr != "" {
		addrs = append(addrs, o.Addr)
	}
	o.Addr, o.Addrs = "", slices.Concat(addrs, o.Addrs)
	return redis.NewCluster(o)
}

// answeringAddrs returns the addresses of up to two responsive masters. A new cluster client waits
// for a majority of its seed addresses to agree, and two outnumber a configured seed that does not
// answer.
func (b *backend) answeringAddrs(ctx context.Context) (addrs []string) {
	const want, mostAsked = 2, 4
	backends := b.dialer.backends()
	i := slices.IndexFunc(backends, func(other *backend) bool {
		return other.upstream == b.upstream && other.connected.Load() && other.opened() != nil && other.client.Engine() == nil
	})
	if i < 0 {
		return nil
	}
	other := backends[i]
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	masters := candidates(other.client, nil)
	masters = masters[:min(len(masters), mostAsked)]
	results := make(chan pong, len(masters))
	for _, master := range masters {
		go ping(ctx, master, results)
	}
	for range masters {
		if p := <-results; p.err == nil && other.addrOf(p.master) != "" {
			addrs = append(addrs, other.addrOf(p.master))
			if len(addrs) == want {
				break
			}
			defer time.AfterFunc(slowMasterDelay, cancel).Stop()
		}
	}
	return addrs
}

// addrOf returns the address that was dialed for a master's shared connection; "" if it has none.
func (b *backend) addrOf(master *redis.Client) string {
	addr, _ := b.dialed.Load(master.Engine().Stats().Addr)
	text, _ := addr.(string)
	return text
}

// withAddr returns o with a single server.
func withAddr(o redis.Options, addr string) redis.Options {
	o.Addr, o.Addrs = addr, nil
	return o
}

// discard closes a client, which may be nil, and waits until it has shut down.
func discard(client *redis.Client) {
	if client != nil {
		_ = client.Close()
		<-client.Done()
	}
}
