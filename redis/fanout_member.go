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
	"github.com/fdengine/fullduplex/redis/internal/failure"
	"github.com/fdengine/fullduplex/redis/internal/fanout"
)

// member is a node in one fan-out. A master in the slot map is reached over its shared connection,
// which keeps the order of commands. Any other node gets a temporary connection.
type member struct {
	id, addr string
	options  *Options
	shared   *Client // nil: use direct
	direct   *respConn
	release  func() // closes direct

	view  fanout.View
	reply []byte
	err   error // of the first step that failed, with the fate of the caller's command on this node
}

// dial makes one attempt to open the temporary connection, which is cut when ctx ends.
func (m *member) dial(ctx context.Context) error {
	o := *m.options
	o.Addr, o.peer = m.addr, &peer{rotates: o.Credentials != nil} // a dead node must not change how others are greeted
	p, err := pool.New(o.pool())
	if err != nil {
		return err
	}
	conn, err := p.Lease(ctx)
	if err != nil {
		_ = p.Close()
		return failure.NotSent(fdengine.ErrUnavailable, err)
	}
	m.direct = o.stream(conn)
	stop := context.AfterFunc(ctx, func() { _ = m.direct.conn.Close() })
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
	r := rawRequest{request: cmd.appendTo(nil)}
	r.preamble = len(r.request)
	fate, err := m.direct.roundTrip(&r, fdengine.ExchangeOptions{ReadTimeout: m.options.readTimeout(), WriteTimeout: m.options.writeTimeout()})
	switch {
	case err == nil:
		return cmd.DecodeReply(fdengine.Reply{Frame: r.reply, Sends: 1})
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
	rows, err := readSlots(resp.NewReader(query.reply))
	v.Self.ID = m.id
	for _, shard := range cluster.NewTopology(rows).Shards() {
		n := fanout.Node{ID: shard.Nodes[0].ID, Addr: shard.Nodes[0].Addr, Master: true}
		if n.ID == "" {
			n.ID = cluster.Announced(n.Addr, m.addr, m.options.Map)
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
	return cluster.Announced(n.Addr, m.addr, m.options.Map)
}
