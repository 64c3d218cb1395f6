package redis

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/fdengine/fullduplex/carry"
	"github.com/fdengine/fullduplex/cluster"
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/pool"
	"github.com/fdengine/fullduplex/proto/resp"
	"github.com/fdengine/fullduplex/redis/internal/command"
	"github.com/fdengine/fullduplex/redis/internal/dial"
	"github.com/fdengine/fullduplex/redis/internal/discover"
	"github.com/fdengine/fullduplex/redis/internal/failure"
	"github.com/fdengine/fullduplex/redis/internal/fanout"
	"github.com/fdengine/fullduplex/redis/internal/retry"
)

// ErrIncomplete means that a command for several slots or nodes of a cluster may not have run on
// all of them. The fate is NotSent if it ran nowhere, and MaybeExecuted otherwise.
var ErrIncomplete = errors.New("redis: command did not complete on every slot or node")

var errUnsettled = fmt.Errorf("%w: slots are migrating or the topology is changing", ErrIncomplete)

const (
	settleWait  = 5 * time.Second // longest wait for a stable topology; MaxOutage applies if it is shorter
	replicaWait = 2 * time.Second // dial timeout for a replica whose reply is not required
)

// fanOut runs cmd on all nodes that it concerns, such as all masters, and merges the replies. The
// slot map may be stale, so it asks the nodes for their roles and slots before the command and
// again after it.
func (r *router) fanOut(ctx context.Context, call *retry.Record, cmd *Cmd) error {
	cmd.clearReply()
	if err := cmd.check(); err != nil {
		return failure.NotSent(nil, err)
	}
	ctx, stop := call.Bound(ctx)
	defer stop()
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	go func() { // closing the client must also close the temporary connections
		select {
		case <-r.refresher.Done():
			cancel(fdengine.ErrClosed)
		case <-ctx.Done():
		}
	}()
	// Use a copy of the retry record, so that giving up on a changing topology does not count as an
	// outage for the rest of a pipeline. Each attempt is costly because it queries every node, so
	// let the backoff grow to its maximum.
	settling := *call
	settling.Class = cmd.Class()
	settling.MaxOutage = min(settleWait, call.MaxOutage)
	settling.Doublings = retry.FullBackoff
	for {
		frame, err := (&broadcast{router: r, cmd: cmd, call: &settling}).run(ctx)
		if err == nil {
			return cmd.DecodeReply(fdengine.Reply{Frame: frame, Sends: 1})
		}
		o := retry.NotRun(err, retry.None)
		if fdengine.FateOf(err) == carry.MaybeExecuted {
			o.Sent = carry.Whole
		}
		if errors.Is(err, errUnsettled) && !call.FailsFast() {
			o.Remedy = retry.Later
			r.refresher.Refresh("")
		}
		again, err := settling.Next(ctx, o)
		if again {
			continue
		}
		if e, ok := errors.AsType[*fdengine.CallError](err); ok && context.Cause(ctx) == fdengine.ErrClosed {
			e.Class = fdengine.ErrClosed
		}
		cmd.fail(call.Conclude(err))
		return cmd.err
	}
}

// broadcast holds the state of one attempt to run a command on several nodes of a cluster.
type broadcast struct {
	router *router
	cmd    *Cmd
	// call is the caller's retry state. It is read-only while the nodes are queried, so its
	// deadline is enforced through the context instead.
	call    *retry.Record
	members []*member
	seen    map[string]bool // IDs of the nodes found so far
}

func eachMember(members []*member, f func(*member)) {
	var all sync.WaitGroup
	for _, m := range members {
		if m.err == nil {
			all.Go(func() { f(m) })
		}
	}
	all.Wait()
}

func (b *broadcast) run(ctx context.Context) ([]byte, error) {
	r, e := b.router, b.cmd.entry
	if r.closing.Load() {
		return nil, failure.NotSent(fdengine.ErrClosed, nil)
	}
	if e.Rescue == command.Interrupts && r.shards.Load().Covered() == 0 {
		// There is no slot map yet, and seed nodes that are busy with a script return none. If the
		// PING brings no map either, send the command directly to the seeds.
		if outage := r.any().engine.Do(ctx, Ping().FailFast()); r.shards.Load().Covered() == 0 {
			one := b.copyOfCmd()
			if err := r.options.gate(ctx, one); err != nil {
				return nil, err
			}
			if answered, err := r.any().sendDirect(ctx, r.options.seeds(), one); answered {
				return one.reply, err
			}
			if outage != nil && ctx.Err() != nil {
				return nil, failure.Interrupted(ctx, outage)
			}
		}
	}
	if err := r.awaitTopology(ctx, b.call); err != nil {
		return nil, err
	}
	s := r.shards.Load()
	for i, shard := range s.Shards() {
		n := shard.Nodes[0]
		b.members = append(b.members, &member{id: cmp.Or(n.ID, n.Addr), addr: n.Addr, dial: r.dial, shared: s.nodes[i]})
	}
	defer func() {
		for _, m := range b.members {
			if m.release != nil {
				m.release()
			}
		}
	}()
	targets := b.members
	// For SCRIPT KILL and FUNCTION KILL, skip the query of the nodes' roles and slots: a node that
	// is busy with a script answers no other command.
	surveyed := e.Merge != fanout.Any
	if surveyed {
		if err := b.survey(ctx, s); err != nil {
			return nil, failure.WithFate(ctx, carry.NotSent, err)
		}
		targets = slices.DeleteFunc(slices.Clone(b.members), func(m *member) bool { return e.Scope == command.AllShards && !m.view.Self.Master })
	}
	eachMember(targets, func(m *member) {
		one := b.copyOfCmd()
		if m.err = m.do(ctx, one); m.err == nil {
			m.reply = one.reply
		}
	})
	if surveyed {
		if e.Scope == command.AllCaches {
			targets = slices.DeleteFunc(targets, func(m *member) bool { return !m.view.Self.Master })
		}
		eachMember(targets, func(m *member) {
			if err := b.verify(ctx, m); err != nil {
				m.err = failure.WithFate(ctx, carry.MaybeExecuted, err)
			}
		})
	}
	return b.outcome(ctx, targets)
}

// copyOfCmd returns a copy of the command to send to one node.
func (b *broadcast) copyOfCmd() *Cmd {
	c := b.cmd
	return &Cmd{args: c.args, entry: c.entry, lookedUp: true, class: c.class, classSet: c.classSet, budget: c.budget, fast: b.call.FailsFast()}
}

// concerns reports whether n, a node listed by another node, must be contacted for this command.
func (b *broadcast) concerns(n fanout.Node) bool {
	e := b.cmd.entry
	// A failed node without slots is skipped, unless the command is for all nodes and is not safe
	// to run twice. The node could otherwise rejoin having missed that command.
	if n.Failed && len(n.Slots) == 0 {
		return e.Scope == command.AllNodes && e.Class != carry.Replay
	}
	return n.Master || e.Scope != command.AllShards
}

// survey queries the masters in the slot map, and adds the other nodes that they know of to
// b.members. It then checks that the members cover all slots. An unreachable node without slots
// stays a member, with its error.
func (b *broadcast) survey(ctx context.Context, s *shards) error {
	eachMember(b.members, func(m *member) { m.view, m.err = m.askView(ctx, b) })
	b.seen = map[string]bool{}
	var known []*member
	for _, m := range b.members {
		switch {
		case m.err != nil && !slices.Contains(b.router.shards.Load().nodes, m.shared):
			return errUnsettled
		case m.err != nil:
			return m.err
		// Keep each server only once. Two members can reach the same server, because the client of
		// a removed shard connects to another master.
		case !b.seen[m.view.Self.ID]:
			b.seen[m.view.Self.ID], known = true, append(known, m)
		}
	}
	b.members = known
	for fresh := known; len(fresh) > 0; {
		fresh = b.contactPeers(ctx, fresh, s)
		b.members = append(b.members, fresh...)
	}
	var views []fanout.View
	for _, m := range b.members {
		views = append(views, m.view)
		// The slot map is stale if it lacks a node that has slots, or lists one that has none.
		if (m.shared == nil) == (len(m.view.Self.Slots) > 0) {
			b.router.refresher.Refresh("")
		}
	}
	if complete, settled := fanout.Coverage(views); !complete || !settled && b.cmd.entry.Keyspace {
		return errUnsettled
	}
	return nil
}

// contactPeers connects to the nodes that the members in from know of and that are not members yet.
// It returns them as new members.
func (b *broadcast) contactPeers(ctx context.Context, from []*member, s *shards) (peers []*member) {
	var all sync.WaitGroup
	for _, via := range from {
		for _, n := range via.view.Nodes {
			if b.seen[n.ID] || !b.concerns(n) {
				continue
			}
			m := &member{id: n.ID, addr: via.addrOf(n, s), dial: via.dial}
			if b.cmd.entry.Scope == command.AllCaches && !n.Master {
				m.dial.Pool.DialTimeout = replicaWait
			}
			b.seen[n.ID], peers = true, append(peers, m)
			all.Go(func() {
				err := m.connect(ctx)
				if err == nil {
					m.view, err = m.askView(ctx, b)
				}
				if err == nil && m.view.Self.ID != n.ID {
					err = errors.New("the address belongs to another node now")
				}
				if err != nil {
					m.view, m.err = fanout.View{}, failure.WithFate(ctx, carry.NotSent, err)
				}
			})
		}
	}
	all.Wait()
	return peers
}

// verify runs after the command has run on all nodes. It checks that m's view of the cluster is the
// same as before the command.
func (b *broadcast) verify(ctx context.Context, m *member) error {
	now, err := m.askView(ctx, b)
	if err != nil {
		return err
	}
	e, was := b.cmd.entry, m.view.Self
	joined := slices.ContainsFunc(now.Nodes, func(n fanout.Node) bool {
		return !b.seen[n.ID] && b.concerns(n) && (e.Scope == command.AllNodes || len(n.Slots) > 0)
	})
	if joined || now.Self.ID != was.ID || e.Scope != command.AllNodes && !now.Self.Master || e.Keyspace && !fanout.SameSlots(was, now.Self) {
		return errUnsettled
	}
	return nil
}

// outcome merges the replies, or reports a failure with the fate of the command as a whole.
func (b *broadcast) outcome(ctx context.Context, targets []*member) ([]byte, error) {
	var replies [][]byte
	var failed *member // the node whose error is the most informative
	fates := map[carry.Fate]int{}
	for _, m := range targets {
		fates[fdengine.FateOf(m.err)]++
		if m.err == nil {
			replies = append(replies, m.reply)
		} else if failed == nil || codeOf(failed.err) == "NOTBUSY" || fdengine.FateOf(m.err) != carry.Answered {
			failed = m
		}
	}
	merge := b.cmd.entry.Merge
	switch {
	case len(targets) == 0:
		return nil, failure.NotSent(nil, errUnsettled)
	case failed == nil, merge == fanout.Any && len(replies) > 0:
		frame, err := merge.Apply(replies)
		if err != nil {
			return nil, failure.WithFate(ctx, carry.Answered, err)
		}
		return frame, nil
	case len(replies) == 0 && fates[carry.Answered] == len(targets):
		return nil, failed.err // every node replied with an error
	}
	err := failure.WithFate(ctx, carry.MaybeExecuted, failed.err)
	if fates[carry.NotSent] == len(targets) {
		err.Fate = carry.NotSent
	}
	err.Cause = fmt.Errorf("%w: confirmed by %d of %d nodes; %s: %w", ErrIncomplete, len(replies), len(targets), failed.addr, cmp.Or(err.Cause, err.Class))
	return nil, err
}

// member is one of the nodes that a cluster-wide command is sent to. A master in the slot map is
// reached over its shared connection, which keeps the order of commands. Any other node gets a
// temporary connection.
type member struct {
	id, addr string
	dial     dial.Config
	shared   *node // the node whose shared connection is used; if nil, the temporary connection in the direct field is used
	direct   *dial.Conn
	release  func() // closes the temporary connection

	view  fanout.View
	reply []byte
	err   error // the first error; its fate is that of the caller's command on this node
}

// connect makes one attempt to open the temporary connection, which is closed when ctx is done.
func (m *member) connect(ctx context.Context) error {
	c := m.dial.At(m.addr)
	// A Peer remembers failed handshakes. Use a separate one, so that a dead node cannot make the
	// client downgrade its handshake with other nodes.
	c.Handshake.Peer = dial.NewPeer(c.Pool.Credentials != nil, nil)
	p, err := pool.New(c.PoolOptions())
	if err != nil {
		return err
	}
	conn, err := p.Lease(ctx)
	if err != nil {
		_ = p.Close()
		return failure.NotSent(fdengine.ErrUnavailable, err)
	}
	m.direct = c.Wrap(conn)
	stop := context.AfterFunc(ctx, func() { _ = m.direct.Net.Close() })
	m.release = func() {
		stop()
		p.Remove(conn, nil)
		_ = p.Close()
	}
	return nil
}

func (m *member) do(ctx context.Context, cmd *Cmd) error {
	if m.shared != nil && cmd.tableEntry().Rescue != command.NoRescue {
		call := m.shared.begin(cmd)
		return m.shared.rescue(ctx, &call, cmd)
	}
	if m.shared != nil {
		return m.shared.engine.Do(ctx, cmd)
	}
	r := dial.Request{Encoded: cmd.appendTo(nil)}
	r.PreambleLen = len(r.Encoded)
	fate, err := m.direct.RoundTrip(&r, fdengine.ExchangeOptions{ReadTimeout: m.dial.ReadTimeout, WriteTimeout: m.dial.WriteTimeout})
	switch {
	case err == nil:
		return cmd.DecodeReply(fdengine.Reply{Frame: r.Reply, Sends: 1})
	case fate == carry.NotSent:
		return failure.NotSent(nil, errors.Join(ctx.Err(), err))
	}
	// Report MaybeExecuted even if the reply arrived but was too large to read. Such a reply
	// normally counts as Answered, but it does not show whether the command succeeded.
	return &fdengine.CallError{Fate: carry.MaybeExecuted, Sends: 1, Cause: errors.Join(ctx.Err(), err)}
}

// askView queries m for its view of the cluster with CLUSTER NODES. If that is refused, it falls
// back to CLUSTER SLOTS, unless b's command is for all nodes: CLUSTER SLOTS omits new and failed
// replicas.
func (m *member) askView(ctx context.Context, b *broadcast) (v fanout.View, err error) {
	query := Build("CLUSTER").Arg("NODES")
	query.fast = b.call.FailsFast()
	if err = m.do(ctx, query); err == nil {
		text, _ := query.Text() // on error the text is empty, which ParseView rejects
		if v, err = fanout.ParseView(text); err == nil {
			return v, nil
		}
	} else if fdengine.FateOf(err) != carry.Answered {
		return v, err
	}
	if b.cmd.entry.Scope == command.AllNodes {
		return v, fmt.Errorf("redis: a command for all nodes needs CLUSTER NODES to find them: %w", err)
	}
	query.Reset("CLUSTER").Arg("SLOTS").fast = b.call.FailsFast()
	if err := m.do(ctx, query); err != nil {
		return v, err
	}
	rows, err := discover.ReadSlots(resp.NewReader(query.reply))
	v.Self.ID = m.id
	for _, shard := range cluster.NewTopology(rows).Shards() {
		n := fanout.Node{ID: shard.Nodes[0].ID, Addr: shard.Nodes[0].Addr, Master: true}
		if n.ID == "" {
			n.ID = cluster.Announced(n.Addr, m.addr, m.dial.Map)
		}
		for _, r := range shard.Slots {
			n.Slots = append(n.Slots, [2]int{int(r.First), int(r.Last)})
		}
		v.Nodes = append(v.Nodes, n)
		if n.ID == m.id {
			v.Self = n
		}
	}
	return v, err
}

// addrOf returns the address to dial for a node in m's view. The slot map takes precedence, because
// it has the endpoint type that the cluster prefers.
func (m *member) addrOf(n fanout.Node, s *shards) string {
	for _, shard := range s.Shards() {
		for _, known := range shard.Nodes {
			if known.ID == n.ID && known.Addr != "" {
				return known.Addr
			}
		}
	}
	host, _, _ := net.SplitHostPort(m.addr)
	if colon := strings.LastIndexByte(n.Addr, ':'); colon >= 0 && n.Hostname != "" && net.ParseIP(host) == nil {
		n.Addr = n.Hostname + n.Addr[colon:]
	}
	return cluster.Announced(n.Addr, m.addr, m.dial.Map)
}
