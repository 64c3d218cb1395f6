package node

import (
	"context"
	"net"
	"time"

	"github.com/hashicorp/raft"

	"github.com/fdengine/fullduplex/jobs/internal/peer"
	"github.com/fdengine/fullduplex/jobs/internal/rules"
	"github.com/fdengine/fullduplex/jobs/internal/textfile"
	"github.com/fdengine/fullduplex/jobs/wire"
	"github.com/fdengine/fullduplex/proto/resp"
)

// First is the first byte of every node-to-node request, which distinguishes it from a client's.
const First = peer.First

const surveyTimeout = 2 * time.Second

// leaderTimeout is how long a starting node waits for the leader's answer. A crowd of TLS clients can
// delay a new connection for the 2 s that each of them waits, so it must be longer than that.
const leaderTimeout = 5 * time.Second

// Peer serves a request from another node and takes ownership of conn. The caller must already have
// read the byte [First].
func (n *Node) Peer(conn net.Conn) {
	_ = conn.SetDeadline(time.Now().Add(peer.Timeout))
	var reply []byte
	q, err := peer.ReadRequest(conn)
	if err == nil {
		reply, err = n.answer(q)
	}
	if err != nil {
		reply = wire.AppendError(nil, err)
	}
	if _, unsent := conn.Write(reply); unsent != nil || err != nil || q.Verb != peer.Log {
		_ = conn.Close()
		return
	}
	_ = conn.SetDeadline(time.Time{})
	n.transport.Accept(conn, q.Args[0])
}

func (n *Node) answer(q peer.Request) ([]byte, error) {
	if !textfile.SameSecret(q.Secret, n.o.Secret) {
		return nil, wire.Refuse(wire.NoAuth, "wrong or missing secret")
	}
	started := n.raft.Load() != nil
	if own := n.store.Identity().Cluster; q.Cluster != "" && q.Cluster != own {
		n.noteCaller(q, own)
		if own != "" {
			return nil, wire.Refuse(wire.Conflict, "%s belongs to another cluster", n.o.Addr)
		}
	}
	if !started && q.Verb != peer.Who {
		return nil, n.Refusal()
	}
	ctx, cancel := context.WithTimeout(n.ctx, changeTimeout)
	defer cancel()
	ok := wire.AppendOK(nil)
	switch q.Verb {
	case peer.Who:
		return n.info().Reply()
	case peer.Log:
		return n.acceptRaft(q.Args[1])
	case peer.Add:
		return ok, n.admit(ctx, raft.ServerID(q.Args[0]), raft.ServerAddress(q.Args[1]), q.Args[2] == "true")
	case peer.Remove:
		return ok, n.remove(ctx, raft.ServerID(q.Args[0]))
	case peer.Members:
		return n.view(ctx).Reply()
	case peer.Gone:
		if !n.gone(ctx, q.Args[0]) {
			return nil, wire.Refuse(wire.Conflict, "this node has a leader")
		}
		return ok, nil
	}
	return nil, wire.Refuse(wire.Invalid, "unknown request %.20q", q.Verb)
}

// noteCaller records the sender of q if q shows that the sender's cluster expects a member at this
// node's address. It logs a warning the first time, unless this node has no cluster (own is empty).
func (n *Node) noteCaller(q peer.Request, own string) {
	if q.Verb != peer.Who && q.Verb != peer.Log || q.Args[0] == "" {
		return
	}
	if n.caller.Swap(&q.Args[0]) == nil && own != "" {
		n.o.Log.Warn("a node of another cluster expects a member at this address", "addr", n.o.Addr, "from", q.Args[0])
	}
}

// acceptRaft accepts a Raft connection only if it is meant for this node's id. That keeps the node
// from voting or acknowledging entries in place of an earlier node at the same address.
func (n *Node) acceptRaft(target string) ([]byte, error) {
	if target == string(n.id()) {
		return resp.AppendBulkString(nil, target), nil
	}
	return nil, wire.Refuse(wire.Conflict, "another node answers at %s", n.o.Addr)
}

func (n *Node) info() peer.Info {
	id := n.store.Identity()
	i := peer.Info{Cluster: id.Cluster, Node: id.Node, Leader: n.leader(), Applied: n.machine.applied.Load(), Details: peer.Details{
		Version: rules.Newest, Origin: id.Origin, Founders: id.Founders, Unfit: n.full.Load() || n.closing.Load(),
		Capacity: new(n.capacity()), Addr: n.o.Addr, Certificate: *n.validity.Load(),
	}}
	i.Stalled = n.diskStall() != nil
	if i.Stalled || n.withdrawn.Load() != nil {
		i.Unfit = true
	}
	if id.Cluster == "" {
		i.Origin = n.origin
	}
	if r := n.raft.Load(); r != nil {
		i.Last = r.LastIndex()
	}
	return i
}

func (n *Node) client() peer.Client {
	return peer.Client{Dial: n.o.Dial, Secret: n.o.Secret, Cluster: n.store.Identity().Cluster, Addr: n.o.Addr}
}

// surveyMembers returns the info of this node and of every member that answers at its address with
// the expected id.
func (n *Node) surveyMembers(ctx context.Context, timeout time.Duration) map[raft.ServerID]peer.Info {
	answers, _ := n.client().Survey(ctx, n.others(addresses(n.servers())), timeout)
	return n.byMember(answers)
}

// byMember indexes the answers of members by their ids, and adds this node's own.
func (n *Node) byMember(answers map[string]peer.Info) map[raft.ServerID]peer.Info {
	byID := map[raft.ServerID]peer.Info{n.id(): n.info()}
	for _, s := range n.servers() {
		if a := answers[string(s.Address)]; a.Node == string(s.ID) {
			byID[s.ID] = a
		}
	}
	return byID
}

// others returns the addresses without this node's.
func (n *Node) others(addrs []string) (rest []string) {
	for _, addr := range addrs {
		if addr != n.o.Addr {
			rest = append(rest, addr)
		}
	}
	return rest
}
