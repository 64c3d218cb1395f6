package seams

import (
	"bytes"
	"context"
	"errors"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"

	"github.com/fdengine/fullduplex/internal/testrig/relay"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
)

// A fault strikes at the request that a row has named with network.arm.
type fault string

const (
	lostReply fault = "lost-reply" // the request reaches the server, and its connection is cut at the reply
	outage    fault = "outage"     // the request is dropped, and no server is reachable for outageLasts
	failover  fault = "failover"   // it and all requests with the case's keys are held up, and then reach a demoted server
	restart   fault = "restart"    // it is held up until fdproxy has begun to drain; a successor then takes its address
)

const (
	proxyMaxOutage = 200 * time.Millisecond
	outageLasts    = 1200 * time.Millisecond // long enough for fdproxy to give up several times
)

// A sharedFailover tells the cases that wait for one failover how far it is.
type sharedFailover struct{ started, finished chan struct{} }

// A network is the relays through which one case reaches the servers. They replace the servers' ports in
// replies with their own, so that clients which discover servers stay behind them.
type network struct {
	t          *testing.T
	deployment *deployment
	fault      fault
	name       string // unique among the cases, and part of each of their keys
	url        string
	relays     []*relay.Relay    // those of the data nodes
	ports      map[string]string // from a server's to its relay's

	proxy    *proxy // nil on the direct route
	reached  func() // reports that the fault has begun
	failover sharedFailover
	ending   sync.WaitGroup // the goroutine that ends a fault that lasts
	begun    atomic.Bool
	ended    atomic.Bool
	released chan struct{} // closed after the failover, or once fdproxy drains

	mu struct {
		sync.Mutex
		armed []string
	}
}

func newNetwork(t *testing.T, d *deployment, f fault, reached func(), shared sharedFailover) *network {
	n := &network{
		t: t, deployment: d, fault: f, name: d.newName(), ports: map[string]string{},
		reached: reached, failover: shared, released: make(chan struct{}),
	}
	start := func(server *testserver.Redis, onLink func(*relay.Link)) *relay.Relay {
		r := relay.Start(t, server.Addr(), relay.Options{Direct: true, OnLink: onLink})
		n.ports[portOf(server.Addr())] = portOf(r.Addr())
		return r
	}

	nodes := d.nodes
	if d.kind == oneAddress {
		nodes = []*testserver.Redis{d.primary()}
	}
	for _, node := range nodes {
		n.relays = append(n.relays, start(node, n.watch))
	}
	n.url = "redis://" + n.relays[0].Addr() + "/0?"

	if d.kind == sentinel {
		var addrs []string
		for _, s := range d.sentinels.Sentinels {
			addrs = append(addrs, start(s, n.translateOnly).Addr())
		}
		n.url = "redis://" + addrs[0] + "/0?addr=" + strings.Join(addrs[1:], "&addr=") + "&master_name=" + testserver.PrimaryName + "&"
	}
	n.url += patientParameters

	t.Cleanup(n.ending.Wait)
	return n
}

func portOf(addr string) string { return addr[strings.LastIndexByte(addr, ':')+1:] }

// translate replaces the ports in a reply. All have five digits, so its lengths stay valid.
func (n *network) translate(_ context.Context, reply []byte) []byte {
	if n.deployment.kind == oneAddress {
		return reply
	}

	start := 0 // of the current run of digits
	for i, c := range reply {
		if '0' <= c && c <= '9' {
			continue
		}
		// Digits elsewhere are a length, or part of a job's random id.
		standsAlone := start > 0 && strings.IndexByte(":= \n", reply[start-1]) >= 0 && strings.IndexByte("@, \r", c) >= 0
		if i-start == 5 && standsAlone {
			copy(reply[start:], n.ports[string(reply[start:i])])
		}
		start = i + 1
	}
	return reply
}

func (n *network) translateOnly(l *relay.Link) { l.SetFilter(relay.Replies, n.translate) }

// arm makes the fault strike at the next request that contains one of the words. A reply is lost once
// for each word, and the other faults happen once.
func (n *network) arm(words ...string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.mu.armed = slices.Clone(words)
}

// strikes reports whether request contains an armed word, and disarms it.
func (n *network) strikes(request []byte) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	i := slices.IndexFunc(n.mu.armed, func(word string) bool { return bytes.Contains(request, []byte(word)) })
	if i < 0 {
		return false
	}

	n.mu.armed = slices.Delete(n.mu.armed, i, i+1)
	if n.fault != lostReply {
		n.mu.armed = nil
	}
	return true
}

// over reports whether the fault has happened and ended.
func (n *network) over() bool { return n.ended.Load() }

// watch injects the fault into a link to a data node.
func (n *network) watch(l *relay.Link) {
	var losesReply atomic.Bool
	l.SetFilter(relay.Requests, func(ctx context.Context, request []byte) []byte {
		struck := n.strikes(request)
		if struck {
			losesReply.Store(n.fault == lostReply)
			n.begin()
		}

		lasts := n.begun.Load() && !n.over()
		mayWrite := struck || bytes.Contains(request, []byte(n.name))
		switch {
		case lasts && n.fault == outage:
			l.Cut()
			return nil
		case struck && n.fault == restart, lasts && n.fault == failover && mayWrite:
			return hold(ctx, request, n.released)
		case lasts && n.fault == failover:
			// A cluster client whose reply is overdue asks three nodes for the topology four times a second.
			// Answering all waiting cases would starve those that have yet to reach their fault.
			return hold(ctx, request, n.failover.started)
		}
		return request
	})
	l.SetFilter(relay.Replies, func(ctx context.Context, reply []byte) []byte {
		if !losesReply.Load() {
			return n.translate(ctx, reply)
		}
		n.ended.Store(true)
		l.Cut()
		return nil
	})
}

// hold returns request once released is closed, or nothing if its link closes first.
func hold(ctx context.Context, request []byte, released <-chan struct{}) []byte {
	select {
	case <-released:
		return request
	case <-ctx.Done():
		return nil
	}
}

// begin starts an outage, a restart, or the wait for the failover.
func (n *network) begin() {
	n.begun.Store(true)
	switch n.fault {
	case outage:
		for _, r := range n.relays {
			r.Refuse()
			r.Each((*relay.Link).Cut)
		}
		n.ending.Go(n.endOutage)
	case failover:
		n.ending.Go(n.endFailover)
	case restart:
		n.ending.Go(n.restartProxy)
	}
	n.reached()
}

func (n *network) endOutage() {
	time.Sleep(outageLasts)
	n.ended.Store(true)
	for _, r := range n.relays {
		if err := r.Admit(); !errors.Is(err, net.ErrClosed) { // a failed case may have ended
			assert.NoError(n.t, err)
		}
	}
}

func (n *network) endFailover() {
	<-n.failover.finished
	if n.deployment.kind == oneAddress {
		n.relays[0].SetBackend(n.deployment.primary().Addr())
	}
	n.ended.Store(true)
	close(n.released)
}

func (n *network) restartProxy() {
	defer n.ended.Store(true)
	assert.NoError(n.t, n.proxy.restart(func() { close(n.released) }))
}
