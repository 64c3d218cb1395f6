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

import (
	"errors"
	"fmt"
)

var (
	// ErrClusterNotReady means that servers respond but none is the primary, or that no server owns
	// the slot, as during an election or a restart. The condition is temporary, and the command was
	// not sent.
	ErrClusterNotReady = errors.New("cluster not ready")
	// ErrSeveralPrimaries means that [Masters] cannot tell which of several primaries is the current
	// one. It matches ErrClusterNotReady.
	ErrSeveralPrimaries = fmt.Errorf("%w: several servers are primaries", ErrClusterNotReady)
	// ErrClosed is returned by [Masters], [Sentinel] and [Refresher] after Close.
	ErrClosed = errors.New("cluster closed")
)
