package redis

import (
	"context"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/fdengine/fullduplex/cluster"
	"github.com/fdengine/fullduplex/panics"
	"github.com/fdengine/fullduplex/redis/internal/dial"
	"github.com/fdengine/fullduplex/redis/internal/discover"
)

const (
	maxReplicas       = 16 // in use for one primary
	replicaCheckEvery = time.Second
	replicaTimeout    = time.Second     // of a read or a check
	replicaGrace      = 5 * time.Second // for which replicas serve while the primary answers no check
)

var errNotInSync = fmt.Errorf("%w: this server is not a synchronized replica of the primary", cluster.ErrClusterNotReady)

// ReplicaStats describes the reads of Options.ReplicaReads. Each part of a split command is one read.
type ReplicaStats struct {
	Usable    int    // replicas that serve reads now
	Reads     uint64 // served by a replica
	Fallbacks uint64 // allowed on a replica, but sent to the primary
}

// replicaSet tracks which replicas of one primary may serve reads.
type replicaSet struct {
	primary          *node
	members          atomic.Pointer[[]*replica]       // written by run alone
	required         atomic.Pointer[replicationPoint] // likewise; set before there are members
	reads, fallbacks atomic.Uint64

	// Owned by run.
	last    replicationPoint // of the primary at the last check that it answered
	lastAt  time.Time
	lacking int  // checks in a row at which the primary had more replicas than were usable
	warned  bool // that the primary refuses INFO
	closing sync.WaitGroup
}

type replica struct {
	node   *node
	usable atomic.Bool // it passed the last check and has failed no read since
}

func (r *replica) serves() bool { return r.usable.Load() && r.node.pool.conn.Load() != nil }

// replicationPoint is a position in a primary's history.
type replicationPoint struct {
	id     string
	offset int64
}

func replicationPointOf(info []byte) replicationPoint {
	offset, _ := strconv.ParseInt(discover.InfoValue(info, "master_repl_offset"), 10, 64)
	return replicationPoint{discover.InfoValue(info, "master_replid"), offset}
}

func newReplicaSet(primary *node) *replicaSet {
	s := &replicaSet{primary: primary}
	s.members.Store(new([]*replica))
	return s
}

// acquire picks a random usable replica for n reads, or returns nil. Shutdown waits until settle
// was called for each of them.
func (s *replicaSet) acquire(n int) (picked *replica) {
	usable := 0
	for _, r := range *s.members.Load() {
		if r.serves() {
			if usable++; rand.IntN(usable) == 0 {
				picked = r
			}
		}
	}
	if picked == nil || !s.primary.leases.Begin(n) {
		s.fallbacks.Add(uint64(n))
		return nil
	}
	return picked
}

func (s *replicaSet) stats() (stats ReplicaStats) {
	if s == nil {
		return stats
	}
	for _, r := range *s.members.Load() {
		if r.serves() {
			stats.Usable++
		}
	}
	stats.Reads, stats.Fallbacks = s.reads.Load(), s.fallbacks.Load()
	return stats
}

// run checks the replicas from the client's first connection on, and closes them with the client.
func (s *replicaSet) run() {
	l := s.primary.leases
	select {
	case <-s.primary.engine.Ready():
	case <-l.Open.Done():
	}
	for pause := time.Duration(0); dial.Sleep(l.Open, pause); pause = replicaCheckEvery {
		if err := panics.Isolate("Map", func() error { s.check(l.Open); return nil }); err != nil {
			s.primary.options.Engine.Logger.Log(slog.LevelWarn, "user code failed", "error", err)
			s.setMembers(nil)
		}
	}
	<-l.Alive.Done()
	s.setMembers(nil)
	s.closing.Wait()
}

// check asks the primary, and then each replica, for its state of replication.
func (s *replicaSet) check(ctx context.Context) {
	info, err := s.primary.replicationInfo(ctx)
	online := discover.OnlineReplicas(info, maxReplicas)
	switch {
	case ctx.Err() != nil:
		return
	case discover.InfoValue(info, "role") == "master":
		// A replica has one interval to catch up, or none would qualify under steady writes.
		now := replicationPointOf(info)
		if now.id != s.last.id {
			s.last = now
		}
		s.required.Store(new(s.last))
		s.last, s.lastAt = now, time.Now()
		s.setMembers(s.candidates(online))
	case err == nil: // demoted
		s.setMembers(nil)
		s.primary.backend.refresh()
	case time.Since(s.lastAt) > replicaGrace:
		s.setMembers(nil)
		if code := safeCode(err); code != "" && !s.warned {
			s.warned = true
			s.primary.options.Engine.Logger.Log(slog.LevelWarn, "no replica reads: the primary refuses INFO", "code", code)
		}
	}
	var all sync.WaitGroup
	for _, r := range *s.members.Load() {
		all.Go(func() {
			info, _ := r.node.replicationInfo(ctx)
			r.usable.Store(s.follows(info) && replicationPointOf(info).offset >= s.required.Load().offset &&
				discover.InfoValue(info, "replica_announced") != "0")
		})
	}
	all.Wait()
	// The slot map may not have a new replica yet. Reload it at doubling intervals.
	if s.lacking++; len(online) <= s.stats().Usable {
		s.lacking = 0
	} else if s.primary.owner != nil && s.lacking&(s.lacking-1) == 0 {
		s.primary.backend.refresh()
	}
}

// follows reports whether info is that of a connected replica with the primary's history.
func (s *replicaSet) follows(info []byte) bool {
	return discover.InfoValue(info, "master_link_status") == "up" && discover.InfoValue(info, "master_replid") == s.required.Load().id
}

// replicationInfo returns the reply to INFO replication on the shared connection.
func (n *node) replicationInfo(ctx context.Context) ([]byte, error) {
	info := Build("INFO").Arg("replication").WithTimeout(replicaTimeout).FailFast()
	if err := n.engine.Do(ctx, info); err != nil {
		return nil, err
	}
	return info.reply, nil
}

// candidates returns the addresses at which to look for replicas.
func (s *replicaSet) candidates(online []string) (addrs []string) {
	c, own := s.primary, s.primary.serverOf(nil)
	switch o := &c.options; {
	case c.owner != nil:
		shards := c.owner.shards.Load()
		if i := slices.Index(shards.nodes, c); i >= 0 && i < len(shards.Shards()) {
			addrs = slices.Clone(shards.Shards()[i].Addrs())
		}
	case len(o.Addrs) > 0 && o.MasterName == "":
		addrs, _ = cluster.ParseAddrs(o.Addrs, 6379)
	case o.Network != "unix":
		for _, addr := range online {
			addrs = append(addrs, cluster.Announced(addr, own, o.Map))
		}
	}
	slices.Sort(addrs)
	addrs = slices.DeleteFunc(slices.Compact(addrs), func(addr string) bool { return addr == "" || addr == own })
	return addrs[:min(len(addrs), maxReplicas)]
}

// setMembers keeps a client for each of addrs and closes the others, whose reads fall back.
func (s *replicaSet) setMembers(addrs []string) {
	var next []*replica
	for _, r := range *s.members.Load() {
		if i := slices.Index(addrs, r.node.options.Addr); i >= 0 {
			next, addrs = append(next, r), slices.Delete(addrs, i, i+1)
			continue
		}
		_ = r.node.close()
		s.closing.Go(func() { <-r.node.done })
	}
	for _, addr := range addrs {
		if c, err := s.connect(addr); err == nil { // otherwise the address is malformed
			next = append(next, &replica{node: c})
		}
	}
	s.members.Store(&next)
}

// connect starts the node of a replica. Each connection is verified, since the
// address may have passed to another server.
func (s *replicaSet) connect(addr string) (*node, error) {
	o := s.primary.options
	checks := []dial.Step{{Name: "INFO", Args: []any{"replication"}, Read: func(info []byte) error {
		if !s.follows(info) {
			return errNotInSync
		}
		return nil
	}}}
	if s.primary.sharded {
		checks = append(checks, dial.Step{Name: "READONLY"})
	}
	o.Addr, o.Addrs, o.MasterName, o.ReplicaReads, o.CacheBytes = addr, nil, "", false, 0
	o.Engine.Rerouter = nil
	if err := o.Validate(); err != nil {
		return nil, err
	}
	return newNode(o, nodeSetup{checks: checks})
}
