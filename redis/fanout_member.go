package redis

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strings"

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
)

// member is a node in one fan-out. A master in the slot map is reached over its shared connection,
// which keeps the order of commands. Any other node gets a temporary connection.
type member struct {
	id, addr string
	dial     dial.Config
	shared   *node // nil: use direct
	direct   *dial.Conn
	release  func() // closes direct

	view  fanout.View
	reply []byte
	err   error // of the first step that failed, with the fate of the caller's command on this node
}

// connect makes one attempt to open the temporary connection, which is cut when ctx ends.
func (m *member) connect(ctx context.Context) error {
	c := m.dial.At(m.addr)
	c.Handshake.Peer = dial.NewPeer(c.Pool.Credentials != nil, nil) // a dead node must not change how others are greeted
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
	// An oversized reply is Answered, but does not show whether the command succeeded.
	return &fdengine.CallError{Fate: carry.MaybeExecuted, Sends: 1, Cause: errors.Join(ctx.Err(), err)}
}

// askView asks the node for its view on behalf of cmd. CLUSTER SLOTS can replace CLUSTER NODES only
// for finding masters: it omits new and failed replicas.
func (m *member) askView(ctx context.Context, cmd *Cmd) (v fanout.View, err error) {
	query := Build("CLUSTER").Arg("NODES")
	query.fast = cmd.fast
	if err = m.do(ctx, query); err == nil {
		text, _ := query.Text() // ParseView rejects an empty text
		if v, err = fanout.ParseView(text); err == nil {
			return v, nil
		}
	} else if fdengine.FateOf(err) != carry.Answered {
		return v, err
	}
	if cmd.entry.Scope == command.AllNodes {
		return v, fmt.Errorf("redis: a command for all nodes needs CLUSTER NODES to find them: %w", err)
	}
	query.Reset("CLUSTER").Arg("SLOTS").fast = cmd.fast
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
		if v.Nodes = append(v.Nodes, n); n.ID == m.id {
			v.Self = n
		}
	}
	return v, err
}

// addrOf is the address to dial for a node in m's view. The slot map takes precedence, because it
// has the endpoint type that the cluster prefers.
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
