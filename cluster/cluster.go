// Package cluster selects a server among several.
//
// Applications use [Shards] to distribute keys over independent servers, and [Equals] to fail over
// among them. For Sentinel and Redis Cluster they need only [github.com/fdengine/fullduplex/redis].
//
// Protocol authors use the discovery types. [Masters] finds the primary in an address list,
// [Sentinel] queries Redis Sentinels, and [Refresher] maintains the slot [Topology] of a cluster. A
// pool looks up the address on every dial (Find in [pool.Options]), so a failover is an ordinary
// reconnect. This package opens no connections: the client supplies callbacks that query the
// servers.
package cluster

import "errors"

var (
	// ErrClusterNotReady says that servers answer and none of them is the primary, or that no server
	// owns the slot: an election, a restart. It heals by asking again, and nothing was sent.
	ErrClusterNotReady = errors.New("cluster not ready")
	// ErrClosed is returned by a finder that was closed.
	ErrClosed = errors.New("cluster closed")
)
