package redis

import (
	"context"
	"strconv"
	"strings"
	"time"

	"github.com/fdengine/fullduplex/panics"
	"github.com/fdengine/fullduplex/pool"
	"github.com/fdengine/fullduplex/proto/resp"
)

const leaseProbeTimeout = 5 * time.Second

// masterProbe checks that a server is still a master. It keeps its connection between checks, whereas
// a topology refresh dials several servers. It belongs to one goroutine.
type masterProbe struct {
	client *Client
	addr   string
	pool   *pool.Pool // to addr; nil before the first check
	epoch  string     // of the cluster at the last check
}

// probeMasters checks each address from targets, and requests a refresh unless the check succeeds.
func (c *Client) probeMasters(ctx context.Context, targets <-chan string) {
	p := masterProbe{client: c}
	defer p.close()
	for addr := range targets {
		if !p.check(ctx, addr) && ctx.Err() == nil {
			c.RefreshTopology()
		}
	}
}

func (p *masterProbe) close() {
	if p.pool != nil {
		_ = p.pool.Close()
		<-p.pool.Done()
	}
}

// check reports whether the server confirms the known topology. A denied command confirms nothing.
func (p *masterProbe) check(ctx context.Context, addr string) bool {
	o := p.client.options
	if addr != p.addr {
		o.Addr, o.find = addr, nil
		next, err := pool.New(o.pool())
		if err != nil {
			return false
		}
		p.close()
		p.addr, p.pool = addr, next
	}
	ctx, cancel := context.WithTimeout(ctx, leaseProbeTimeout)
	defer cancel()
	conn, err := p.pool.Lease(ctx)
	if err != nil {
		return false
	}
	master, agrees := false, p.client.pool.router == nil
	// Unlike ROLE, HELLO needs no ACL permission.
	steps := []step{{name: "HELLO", spare: true, read: func(reply []byte) error {
		master = helloRole(reply) == "master"
		return nil
	}}}
	if !agrees {
		steps = append(steps, step{name: "CLUSTER INFO", spare: true, read: func(reply []byte) error {
			agrees = p.sameCluster(reply)
			return nil
		}})
	}
	stop := context.AfterFunc(ctx, func() { _ = conn.Abort() })
	err = panics.Isolate("connection", func() error { return o.stream(conn).exchange(steps) })
	if stop() && (err == nil || err == errFallback) {
		p.pool.Put(conn)
	} else {
		p.pool.Remove(conn, err)
	}
	return master && agrees
}

// helloRole returns the role in a reply to HELLO, or "".
func helloRole(reply []byte) string {
	r := resp.NewReader(reply)
	n, err := r.Map()
	for ; n > 0 && err == nil; n-- {
		if name, _ := r.Text(); name == "role" {
			role, _ := r.Text()
			return role
		}
		err = r.Skip()
	}
	return ""
}

// sameCluster reports whether a reply to CLUSTER INFO shows a healthy cluster with the known number of
// shards and an unchanged epoch.
func (p *masterProbe) sameCluster(reply []byte) bool {
	r := resp.NewReader(reply)
	info, _ := r.Text()
	field := func(name string) string {
		_, value, _ := strings.Cut(info, name+":")
		value, _, _ = strings.Cut(value, "\r\n")
		return value
	}
	before := p.epoch
	p.epoch = field("cluster_current_epoch")
	shards := len(p.client.pool.router.shards.Load().Shards())
	return p.epoch == before && field("cluster_state") == "ok" && field("cluster_size") == strconv.Itoa(shards)
}
