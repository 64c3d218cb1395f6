package redis

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"strconv"
	"strings"
	"time"

	"github.com/fdengine/fullduplex/cluster"
	"github.com/fdengine/fullduplex/pool"
	"github.com/fdengine/fullduplex/proto/resp"
	"github.com/fdengine/fullduplex/redis/internal/failure"
)

// finder says where the primary is. Each dial asks it.
type finder interface {
	Find(ctx context.Context, failed bool) (addr string, err error)
	Refresh() // is a reason to ask
	Close()
	Done() <-chan struct{}
}

// watch calls refresh while one of clients owes an answer for long, until over: a server that has stopped
// refuses nothing, and another one may be the primary meanwhile.
func watch(over <-chan struct{}, clients func() []*Client, refresh func()) {
	tick := time.NewTicker(mostSilent / 4)
	defer tick.Stop()
	for {
		select {
		case <-tick.C:
		case <-over:
			return
		}
		anySilent := false
		for _, c := range clients() {
			s := c.engine.Stats()
			silent := s.OldestAge > mostSilent
			c.pool.stalled.Store(silent || s.Outage > mostSilent || c.pool.stalled.Load() && s.State != "running")
			anySilent = anySilent || silent
		}
		if anySilent {
			refresh()
		}
	}
}

// mostSilent is for how long a server may owe an answer before somebody asks who is the primary.
const mostSilent = time.Second

// silent says whether the server of c may have stopped: what it would still answer is not waited for once
// another one is the primary.
func (c *Client) silent() bool { return c.engine.Stats().OldestAge > mostSilent }

// finder makes the one that o asks for; nil for one address. moved is told of a new primary that no
// dial has found.
func (o Options) finder(moved func(addr string, abort bool)) finder {
	switch {
	case o.MasterName != "":
		sentinels, _ := cluster.ParseAddrs(o.Addrs, 26379)
		return cluster.NewSentinel(cluster.SentinelOptions{
			Sentinels: sentinels, Map: o.Map, Ask: o.askSentinel, Listen: o.hearSentinel, Role: o.askRole,
			Moved: func(addr string) { moved(addr, true) }, // what the old one still takes is about to be lost
		})
	case len(o.Addrs) > 0:
		addrs, _ := cluster.ParseAddrs(o.Addrs, 6379)
		return cluster.NewMasters(cluster.MastersOptions{Addrs: addrs, Map: o.Map, Ask: o.askRole, Moved: func(addr string) { moved(addr, true) }})
	}
	return nil
}

// ask dials the server at addr for an answer, which the questions write where they are told.
func ask[T any](ctx context.Context, o Options, addr string, questions func(to *T) []step) (answer T, err error) {
	to := new(T)
	o.Addr, o.find, o.roles = addr, nil, nil
	p, err := pool.New(o.pool(questions(to)...))
	if err != nil {
		return answer, err
	}
	defer p.Close()
	c, err := p.Lease(ctx)
	if err != nil {
		return answer, err // a dial that was given up may still write to it
	}
	p.Remove(c, nil)
	return *to, nil
}

// askRole asks a server for its role and lineage. ROLE and INFO are in the ACL category @dangerous,
// so HELLO, which every user may send, is the fallback.
func (o Options) askRole(ctx context.Context, addr string) (cluster.Role, error) {
	role, err := ask(ctx, o, addr, func(role *cluster.Role) []step {
		return []step{{name: "ROLE", read: func(reply []byte) (err error) {
			*role, err = readRole(resp.NewReader(reply))
			return err
		}}, {name: "INFO", spare: true, read: func(reply []byte) error {
			for i, field := range []string{"run_id", "master_replid", "master_replid2"} {
				role.Lineage[i] = strings.TrimLeft(infoValue(reply, field), "0") // all zeros: none
			}
			// master_sync_in_progress proves nothing: it is also set while a SYNC is being refused.
			role.LinkDown = infoValue(reply, "master_link_status") == "down"
			role.SyncPending = bytes.Contains(reply, []byte(",state=wait_bgsave")) || bytes.Contains(reply, []byte(",state=send_bulk"))
			return nil
		}}}
	})
	if e, ok := errors.AsType[*ServerError](err); !ok || e.Code != "NOPERM" && !failure.UnknownCommand(e.Message) {
		return role, err
	}
	word, _ := ask(ctx, o, addr, func(word *string) []step {
		return []step{helloQuery(func(reply []byte) { *word = helloRole(reply) })}
	})
	if word == "" {
		return role, err
	}
	return cluster.Role{Primary: word == "master"}, nil
}

// helloQuery is a HELLO that only asks for the server's properties. It may be refused.
func helloQuery(read func(reply []byte)) step {
	return step{name: "HELLO", spare: true, denied: func(*ServerError) {}, read: func(reply []byte) error {
		read(reply)
		return nil
	}}
}

// infoValue returns a field of a reply to INFO, or "".
func infoValue(reply []byte, field string) string {
	_, value, _ := bytes.Cut(reply, []byte("\n"+field+":"))
	value, _, _ = bytes.Cut(value, []byte("\r\n"))
	return string(value)
}

// readRole reads the reply of ROLE.
func readRole(r resp.Reader) (role cluster.Role, err error) {
	if _, err := r.Array(); err != nil {
		return role, err
	}
	switch word, err := r.Text(); {
	case err != nil:
		return role, err
	case word == "master":
		role.Primary = true
	case word == "slave":
		host, err := r.Text()
		if err != nil {
			return role, err
		}
		port, err := r.Int()
		role.Master = net.JoinHostPort(host, strconv.FormatInt(port, 10))
		return role, err
	}
	return role, nil
}

// primaryOnly refuses a server that is no primary, in the handshake. One that does not tell is taken
// for one: if it is not, it refuses what it is sent.
func primaryOnly() step {
	return step{name: "ROLE", spare: true, read: func(reply []byte) error {
		r := resp.NewReader(reply)
		role, err := readRole(r)
		if err == nil && !role.Primary {
			err = fmt.Errorf("%w: this server is a replica", cluster.ErrClusterNotReady)
		}
		return err
	}}
}

// stringMap reads a reply of names and values.
func stringMap(r *resp.Reader) (map[string]string, error) {
	frame, err := r.Raw()
	c := Cmd{answer: &answer{reply: frame, answered: true, err: err}}
	return c.StringMap()
}

// askSlots asks a node for the topology, for cluster.Refresher.
func (o Options) askSlots(ctx context.Context, addr string) (cluster.Topology, error) {
	return ask(ctx, o, addr, func(t *cluster.Topology) []step {
		return []step{{name: "CLUSTER SLOTS", read: func(reply []byte) error {
			rows, err := readSlots(resp.NewReader(reply))
			*t = cluster.NewTopology(rows)
			return err
		}}}
	})
}

// readSlots reads the reply of CLUSTER SLOTS: for each range its first and last slot, and the nodes
// that hold it, the master first, each with host, port and id.
func readSlots(r resp.Reader) (rows []cluster.Shard, err error) {
	n, err := r.Array()
	for i := 0; i < n && err == nil; i++ {
		var fields int
		var first, last int64
		if fields, err = r.Array(); err != nil {
			break
		}
		if first, err = r.Int(); err == nil {
			last, err = r.Int()
		}
		row := cluster.Shard{Slots: []cluster.Range{{First: uint16(first), Last: uint16(last)}}}
		for j := 2; j < fields && err == nil; j++ {
			var node cluster.Node
			node, err = readNode(&r)
			row.Nodes = append(row.Nodes, node)
		}
		if first < 0 || last < first || last >= cluster.Slots {
			err = cmp.Or(err, fmt.Errorf("redis: CLUSTER SLOTS returned the invalid range %d to %d", first, last))
		}
		rows = append(rows, row)
	}
	return rows, err
}

// readNode reads host, port and id. No host means that of the server that was asked.
func readNode(r *resp.Reader) (node cluster.Node, err error) {
	fields, err := r.Array()
	if err != nil {
		return node, err
	}
	host, err := r.Text()
	if err != nil && err != resp.ErrNull {
		return node, err
	}
	port, err := r.Int()
	if err != nil {
		return node, err
	}
	node.Addr = host + ":" + strconv.FormatInt(port, 10)
	for i := 2; i < fields && err == nil; i++ {
		if i == 2 {
			node.ID, err = r.Text()
		} else {
			_, err = r.Raw() // such as further names
		}
	}
	return node, err
}
