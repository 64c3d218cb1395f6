package main

import (
	"context"
	"slices"

	"github.com/fdengine/fullduplex/internal/ctxtime"
	"github.com/fdengine/fullduplex/jobs/internal/jobdtest"
)

// partition separates up to half of the members from the rest. Clients still reach both sides.
func (r *run) partition(ctx context.Context, f fault) error {
	nodes := r.targets(ctx, f)
	side := nodes[:1+f.rand.IntN(len(nodes)/2)]
	r.log.Printf("%s: %v", f.name, side)
	return r.hold(ctx, f, f.either(), func(flow jobdtest.Flow) bool {
		return flow.Peer && slices.Contains(side, flow.Target) != slices.Contains(side, flow.Dialer())
	})
}

// partitionOneWay stalls one direction of the traffic between a node and its peers. At random,
// direction refers either to the data flow or to the side that dialed the connection.
func (r *run) partitionOneWay(ctx context.Context, f fault) error {
	n := r.targets(ctx, f)[0]
	inbound := f.either()
	bytes := f.either()
	r.log.Printf("%s: %s inbound=%t bytes=%t", f.name, n, inbound, bytes)
	return r.hold(ctx, f, f.either(), func(flow jobdtest.Flow) bool {
		if !flow.Peer {
			return false
		}
		from, to := flow.Dialer(), flow.Target
		if bytes && flow.Reply {
			from, to = to, from
		}
		return inbound && to == n || !inbound && from == n
	})
}

// breakLink separates two nodes that both still reach the others.
func (r *run) breakLink(ctx context.Context, f fault) error {
	pair := r.targets(ctx, f)[:2]
	r.log.Printf("%s: %v", f.name, pair)
	return r.hold(ctx, f, f.either(), func(flow jobdtest.Flow) bool {
		return flow.Peer && slices.Contains(pair, flow.Target) && slices.Contains(pair, flow.Dialer())
	})
}

// peersOf selects the connections between a node and the others.
func peersOf(n *jobdtest.Node) jobdtest.Filter {
	return func(flow jobdtest.Flow) bool { return flow.Peer && (flow.Target == n || flow.Dialer() == n) }
}

// throttleLinks throttles a node's peer links to between 0.4 and 8 Mbit/s. The load needs about 6
// Mbit/s.
func (r *run) throttleLinks(ctx context.Context, f fault) error {
	n, rate := r.targets(ctx, f)[0], 50_000+f.rand.IntN(950_000)
	r.log.Printf("%s: %s bytes/s=%d", f.name, n, rate)
	defer r.cluster.Network.Throttle(peersOf(n), rate)()
	ctxtime.Sleep(ctx, 2*f.duration)
	return ctx.Err()
}

// loseLargePackets stalls a node's replication, while its heartbeats and votes pass.
func (r *run) loseLargePackets(ctx context.Context, f fault) error {
	n := r.targets(ctx, f)[0]
	r.log.Printf("%s: %s", f.name, n)
	defer r.cluster.Network.HoldLarge(peersOf(n))()
	ctxtime.Sleep(ctx, 2*f.duration)
	return ctx.Err()
}

// renewCertificates renews the TLS certificate and cuts all connections, so that new handshakes use
// the new files. The health checks of jobdtest accept only the latest certificate.
func (r *run) renewCertificates(_ context.Context, f fault) error {
	r.log.Printf("%s: all nodes", f.name)
	err := r.cluster.Authority.Renew()
	r.cluster.Network.Cut(func(jobdtest.Flow) bool { return true })
	return err
}

// dropReplies lets client requests execute and discards their replies, on about half of the
// connections. A worker may thus receive a job and then lose the reply to its RENEW or DONE.
func (r *run) dropReplies(ctx context.Context, f fault) error {
	mask := f.rand.Uint64()
	r.log.Printf("%s: half of the client connections", f.name)
	return r.hold(ctx, f, true, func(flow jobdtest.Flow) bool {
		return !flow.Peer && flow.Reply && mask>>(flow.Serial%64)&1 == 1
	})
}

// cutConnections closes every connection several times.
func (r *run) cutConnections(ctx context.Context, f fault) error {
	r.log.Printf("%s: all clients and peers", f.name)
	const times = 4
	for range times {
		r.cluster.Network.Cut(func(jobdtest.Flow) bool { return true })
		ctxtime.Sleep(ctx, f.duration/times)
	}
	return ctx.Err()
}

// hold stalls the relayed traffic that the filter matches, for the fault's duration. The held data
// is then discarded or delivered late.
func (r *run) hold(ctx context.Context, f fault, discard bool, match jobdtest.Filter) error {
	release := r.cluster.Network.Hold(match)
	defer release()
	ctxtime.Sleep(ctx, f.duration)
	if discard {
		r.cluster.Network.Cut(match)
	}
	return ctx.Err()
}
