package redis

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/fdengine/fullduplex/cluster"
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/panics"
	"github.com/fdengine/fullduplex/redis/internal/dial"
	"github.com/fdengine/fullduplex/redis/internal/discover"
	"github.com/fdengine/fullduplex/redis/internal/hedge"
	"github.com/fdengine/fullduplex/redis/internal/retry"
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
	Fallbacks uint64 // allowed on a replica, but left to the primary
}

// replicaSet tracks which replicas of one primary may serve reads.
type replicaSet struct {
	primary          *node
	members          atomic.Pointer[[]*replica]       // written by run alone
	required         atomic.Pointer[replicationPoint] // likewise; zero until the primary has answered
	reads, fallbacks atomic.Uint64
	hedges           hedge.Timer

	maxStale    time.Duration // Options.ReplicaMaxStale
	wanted      chan struct{} // capacity 1: a read waits for a server
	checked     chan struct{} // closed after the first check
	trustsEmpty atomic.Bool   // a shard's primary is silent, and no key can have left it

	// Owned by run.
	last    replicationPoint // of the primary at the last check that it answered
	lacking int              // checks in a row at which the primary had more replicas than were usable
	warned  bool             // that the primary refuses INFO
	closing sync.WaitGroup
}

type replica struct {
	node   *node
	usable atomic.Bool // it passed the last check and has failed no read since
	// expires is when its data reaches Options.ReplicaMaxStale. It is nil while the primary answers.
	expires   atomic.Pointer[time.Time]
	currentAt time.Time // it has every write from before this time; owned by the check
}

func (r *replica) serves() bool {
	expires := r.expires.Load()
	if expires == nil { // the primary can take the reads during a renewal
		return r.usable.Load() && r.node.pool.conn.Load() != nil
	}
	return r.usable.Load() && r.node.pool.connected() && time.Now().Before(*expires)
}

// replicationPoint is a position in a primary's history.
type replicationPoint struct {
	id     string
	offset int64
	at     time.Time // when the primary was asked for it
}

func replicationPointOf(info []byte) replicationPoint {
	offset, _ := strconv.ParseInt(discover.InfoValue(info, "master_repl_offset"), 10, 64)
	return replicationPoint{id: discover.InfoValue(info, "master_replid"), offset: offset}
}

func newReplicaSet(primary *node) *replicaSet {
	s := &replicaSet{primary: primary, maxStale: primary.options.ReplicaMaxStale, wanted: make(chan struct{}, 1), checked: make(chan struct{})}
	s.required.Store(new(replicationPoint))
	s.members.Store(new([]*replica))
	return s
}

// A read that has no server looks for a usable replica at intervals that double between these.
const minReplicaPoll, maxReplicaPoll = 5 * time.Millisecond, 250 * time.Millisecond

// awaitServer waits until the primary is connected or a replica is usable, within the limits of cmds.
// With Options.ReplicaMaxStale either may come first, so the reads must not queue for the primary.
func (s *replicaSet) awaitServer(ctx context.Context, call *retry.Record, cmds ...*Cmd) {
	found := func() bool {
		return s.primary.pool.conn.Load() != nil || slices.ContainsFunc(*s.members.Load(), (*replica).serves)
	}
	if s.maxStale == 0 || call.GaveUp || found() {
		return
	}
	select {
	case s.wanted <- struct{}{}:
	default:
	}
	wait := call.For(loosestSpec(cmds))
	ctx, cancel := wait.Bound(ctx)
	defer cancel()
	if wait.FailFast { // the first check is its one attempt
		select {
		case <-s.checked:
		case <-s.primary.engine.Ready():
		case <-s.primary.leases.Open.Done():
		case <-ctx.Done():
		}
		return
	}
	for pause := minReplicaPoll; !found(); pause = min(2*pause, maxReplicaPoll) {
		err := s.primary.engine.Do(ctx, Ping().WithTimeout(pause))
		if e, _ := errors.AsType[*fdengine.CallError](err); e == nil || e.Class != fdengine.ErrTimeout {
			call.GaveUp = e != nil && e.Class == fdengine.ErrUnavailable
			return
		}
	}
}

// acquire picks a random usable replica for n reads, or returns nil. Shutdown waits until
// leases.Finish was called for each of them.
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
	case <-s.wanted:
	case <-l.Open.Done():
	}
	for pause := time.Duration(0); dial.Sleep(l.Open, pause); pause = replicaCheckEvery {
		if err := panics.Isolate("Map", func() error { s.check(l.Open); return nil }); err != nil {
			s.primary.options.Engine.Logger.Log(slog.LevelWarn, "user code failed", "error", err)
			s.setMembers(nil)
		}
		if pause == 0 {
			close(s.checked)
		}
	}
	<-l.Alive.Done()
	s.setMembers(nil)
	s.closing.Wait()
}

// check asks the primary, and then each replica, for its state of replication.
func (s *replicaSet) check(ctx context.Context) {
	asked := time.Now()
	info, err := s.primary.replicationInfo(ctx)
	stale := s.maxStale > 0 && fdengine.FateOf(err) != fdengine.Answered
	s.trustsEmpty.Store(stale && s.primary.owner != nil && s.noSlotIsImported(ctx))
	online := discover.OnlineReplicas(info, maxReplicas)
	switch {
	case ctx.Err() != nil:
		return
	case discover.InfoValue(info, "role") == "master":
		// A replica has one interval to catch up, or none would qualify under steady writes.
		now := replicationPointOf(info)
		if now.at = asked; now.id != s.last.id {
			s.last = now
		}
		s.required.Store(new(s.last))
		s.last = now
		s.setMembers(s.candidates(online))
	case err == nil: // demoted
		s.setMembers(nil)
		s.primary.backend.refresh()
	case stale:
		if len(*s.members.Load()) == 0 {
			s.setMembers(s.candidates(s.knownToSentinels(ctx)))
		}
	case time.Since(s.last.at) > replicaGrace:
		s.setMembers(nil)
		if code := safeCode(err); code != "" && !s.warned {
			s.warned = true
			s.primary.options.Engine.Logger.Log(slog.LevelWarn, "no replica reads: the primary refuses INFO", "code", code)
		}
	}
	var all sync.WaitGroup
	for _, r := range *s.members.Load() {
		all.Go(func() { s.checkReplica(ctx, r, stale) })
	}
	all.Wait()
	// The slot map may not have a new replica yet. Reload it at doubling intervals.
	if s.lacking++; len(online) <= s.stats().Usable {
		s.lacking = 0
	} else if s.primary.owner != nil && s.lacking&(s.lacking-1) == 0 {
		s.primary.backend.refresh()
	}
}

// checkReplica decides whether r may serve reads. stale means that the primary did not answer, and
// Options.ReplicaMaxStale applies.
func (s *replicaSet) checkReplica(ctx context.Context, r *replica, stale bool) {
	asked := time.Now()
	info, _ := r.node.replicationInfo(ctx)
	announced := discover.InfoValue(info, "replica_announced") != "0"
	if s.maxStale > 0 && s.hasFollowed(info) {
		r.currentAt = s.currentAt(r.currentAt, info, asked)
		if !stale && !s.follows(info) && r.usable.Load() { // the primary may have died just now
			_, err := s.primary.replicationInfo(ctx)
			stale = fdengine.FateOf(err) != fdengine.Answered
		}
	}
	if stale {
		r.expires.Store(new(r.currentAt.Add(s.maxStale)))
		r.usable.Store(s.hasFollowed(info) && announced)
		return
	}
	r.usable.Store(s.follows(info) && replicationPointOf(info).offset >= s.required.Load().offset && announced)
	r.expires.Store(nil)
}

// currentAt returns the time up to which a replica has its primary's writes. known is the previous
// result, and info was requested at asked.
func (s *replicaSet) currentAt(known time.Time, info []byte, asked time.Time) time.Time {
	offset := replicationPointOf(info).offset
	for _, point := range []replicationPoint{*s.required.Load(), s.last} {
		if offset >= point.offset && point.at.After(known) {
			known = point.at
		}
	}
	// The replica's own account is less exact: it notices a halted primary only after repl-timeout, and
	// may still be catching up.
	field := "master_last_io_seconds_ago"
	if discover.InfoValue(info, "master_link_status") != "up" {
		if field = "master_link_down_since_seconds"; s.last.id != "" {
			return known
		}
	}
	seconds, err := strconv.ParseInt(discover.InfoValue(info, field), 10, 32)
	if heard := asked.Add(-time.Duration(seconds+1) * time.Second); err == nil && seconds >= 0 && offset >= s.last.offset && heard.After(known) {
		return heard
	}
	return known
}

// hasFollowed reports whether info is that of a replica that has had a link to the primary since it
// started. A client that has never reached the primary cannot check its history.
func (s *replicaSet) hasFollowed(info []byte) bool {
	id := s.required.Load().id
	return discover.InfoValue(info, "role") == "slave" && discover.InfoValue(info, "master_link_down_since_seconds") != "-1" &&
		(id == "" || discover.InfoValue(info, "master_replid") == id)
}

// noSlotIsImported reports whether all other masters of the cluster deny importing a slot. A key that
// is missing on a replica has then not been migrated.
func (s *replicaSet) noSlotIsImported(ctx context.Context) bool {
	var doubt atomic.Bool
	var all sync.WaitGroup
	for _, other := range s.primary.owner.primaries() {
		if other == s.primary {
			continue
		}
		all.Go(func() {
			nodes := Build("CLUSTER").Arg("NODES").WithTimeout(replicaTimeout).FailFast()
			if other.engine.Do(ctx, nodes) != nil || bytes.Contains(nodes.reply, []byte("-<-")) {
				doubt.Store(true)
			}
		})
	}
	all.Wait()
	return !doubt.Load()
}

// knownToSentinels returns the replicas that the Sentinels list, if there are any Sentinels.
func (s *replicaSet) knownToSentinels(ctx context.Context) []string {
	o := &s.primary.options
	if o.MasterName == "" {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, replicaTimeout)
	defer cancel()
	return o.sentinels().Replicas(ctx, o.Addrs)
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
	c, own := s.primary, ""
	if addr := c.primary.Load(); addr != nil {
		own = *addr
	}
	switch o := &c.options; {
	case c.owner != nil:
		shards := c.owner.shards.Load()
		if i := slices.Index(shards.nodes, c); i >= 0 && i < len(shards.Shards()) {
			addrs = slices.Clone(shards.Shards()[i].Addrs())
			own = cmp.Or(own, shards.master(i))
		}
	case len(o.Addrs) > 0 && o.MasterName == "":
		addrs = o.seeds()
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
		if !s.follows(info) && (s.maxStale == 0 || !s.hasFollowed(info)) {
			return errNotInSync
		}
		return nil
	}}}
	if s.primary.sharded {
		checks = append(checks, dial.Step{Name: "READONLY"})
	}
	o.Addr, o.Addrs, o.MasterName, o.ReplicaReads, o.CacheBytes = addr, nil, "", false, 0
	o.Engine.Rerouter, o.ReplicaMaxStale = nil, 0
	if err := o.Validate(); err != nil {
		return nil, err
	}
	return newNode(o, nodeSetup{checks: checks})
}
