package pubsub

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"

	"github.com/fdengine/fullduplex/internal/testrig/memnet"
	"github.com/fdengine/fullduplex/internal/testrig/scripted"
	"github.com/fdengine/fullduplex/pool"
	"github.com/fdengine/fullduplex/redis/internal/dial"
	"github.com/fdengine/fullduplex/redis/internal/failure"
	"github.com/fdengine/fullduplex/redis/internal/lease"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

const (
	readTimeout = time.Second
	pingEvery   = time.Minute
	maxOutage   = 10 * time.Second
	reconnected = time.Second // a wait that is longer than any reconnect backoff
)

var errDown = errors.New("server is down")

type serverError failure.Reply

func (e *serverError) Error() string { return e.Code + " " + e.Message }

// testTypes has the one method of dial.Types that is used after the handshake.
type testTypes struct{ dial.Types }

func (testTypes) ServerError(e *failure.Reply) error { return (*serverError)(e) }

func requireCode(t *testing.T, code string, err error) {
	t.Helper()
	var e *serverError
	require.ErrorAs(t, err, &e)
	require.Equal(t, code, e.Code)
}

// script overrides the answer to a request on connection conn. The zero Action accepts the request.
type script func(conn int, request string) scripted.Action

// on returns a script that overrides one request on one connection.
func on(conn int, request string, a scripted.Action) script {
	return func(c int, r string) scripted.Action {
		if c == conn && r == request {
			return a
		}
		return scripted.Action{}
	}
}

// node is a Host and its scripted server. Its connections have no handshake.
type node struct {
	Host
	server *scripted.Server
	resp2  bool
	down   atomic.Bool                     // if set, dials fail
	empty  atomic.Bool                     // if set, the node's shard owns no slots
	client atomic.Pointer[memnet.Pausable] // the latest connection
}

// newNode returns a node whose server follows s, which may be nil. It must be called in a synctest
// bubble.
func newNode(t *testing.T, s script, options ...func(*pool.Options)) *node {
	n := new(node)
	n.server = scripted.New(scripted.Options{
		Handshake: map[string]string{},
		Script: func(c *scripted.ServerConn, req scripted.Request) (a scripted.Action) {
			if s != nil {
				a = s(c.Index(), strings.Join(req.Args, " "))
			}
			if a.Reply == nil {
				a.Reply = n.accept(req)
			}
			return a
		},
	})
	o := pool.Options{Addr: "server", DialFunc: n.connect}
	for _, set := range options {
		set(&o)
	}
	conns, err := pool.New(o)
	require.NoError(t, err)
	n.Host = Host{
		Dial: &dial.Config{
			Pool: o, Handshake: dial.Handshake{Types: testTypes{}},
			ReadTimeout: readTimeout, WriteTimeout: time.Second, MaxOutage: maxOutage, MaxReply: 1 << 20,
		},
		Leases:    lease.New(lease.Options{Conns: conns, Dialed: func(error) {}, Shard: n}),
		PingEvery: pingEvery,
	}
	t.Cleanup(func() {
		n.Leases.Close()
		n.Leases.Kill()
		n.Leases.Wait()
		<-conns.Done()
		require.NoError(t, n.server.Close())
	})
	return n
}

func (n *node) OwnsSlots() bool      { return !n.empty.Load() }
func (n *node) ClusterClosing() bool { return false }

func (n *node) connect(context.Context, string, string) (net.Conn, error) {
	if n.down.Load() {
		return nil, errDown
	}
	conn, server := memnet.Pipe(memnet.Options{})
	client := &memnet.Pausable{Conn: conn}
	n.client.Store(client)
	n.server.ServeConn(server)
	return client, nil
}

// accept returns the reply of a server that accepts req.
func (n *node) accept(req scripted.Request) []byte {
	switch {
	case req.Verb() == "AUTH":
		return []byte("+OK\r\n")
	case req.Verb() == "PING" && n.resp2:
		return n.frame("pong", "")
	case req.Verb() == "PING":
		return []byte("+PONG\r\n")
	}
	return n.frame(strings.ToLower(req.Verb()), req.Token(), "1")
}

// frame encodes a push, which RESP2 sends as an array.
func (n *node) frame(words ...string) []byte {
	frame := scripted.PushFrame(words...)
	if n.resp2 {
		frame[0] = '*'
	}
	return frame
}

// push sends a frame on the latest connection.
func (n *node) push(words ...string) {
	n.server.Conn(n.server.Conns() - 1).Push(n.frame(words...))
	synctest.Wait()
}

// stop closes the connections and refuses new ones.
func (n *node) stop() {
	n.down.Store(true)
	n.server.CloseConns()
	synctest.Wait()
}

// requests returns the requests that the server has received on connection conn.
func (n *node) requests(conn int) (lines []string) {
	synctest.Wait()
	for _, words := range n.server.ConnLog(conn) {
		lines = append(lines, strings.Join(words, " "))
	}
	return lines
}

// recorder is a Sink that records all messages and gaps.
type recorder struct {
	mu     sync.Mutex
	events []string
	gaps   []Missed
	err    error
}

func (r *recorder) Put(m Message) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.events = append(r.events, strings.TrimSpace(fmt.Sprintf("%s %s %s", m.Pattern, m.Channel, m.Payload)))
}

func (r *recorder) Miss(m Missed) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.events, r.gaps = append(r.events, "missed"), append(r.gaps, m)
}

func (r *recorder) End(err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.err = cmp.Or(r.err, err)
}

func (r *recorder) Err() error {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.err
}

// received returns the events so far: "missed", or the pattern, channel and payload of a message.
func (r *recorder) received() []string {
	synctest.Wait()
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.Clone(r.events)
}

// gap returns the only report of missed messages that the recorder has received so far.
func (r *recorder) gap(t *testing.T) Missed {
	t.Helper()
	synctest.Wait()
	r.mu.Lock()
	defer r.mu.Unlock()
	require.Len(t, r.gaps, 1)
	return r.gaps[0]
}

// running is a Subscription with its sink.
type running struct {
	*Subscription
	*recorder
}

// subscribe starts a Subscription to names, which runs until the test finishes.
func subscribe(t *testing.T, host *Host, form string, names ...string) running {
	sink := new(recorder)
	s := New(t.Context(), host, sink)
	go s.Run()
	t.Cleanup(func() { <-s.done })
	require.NoError(t, s.Ask(t.Context(), "subscribe", form, names))
	synctest.Wait()
	return running{s, sink}
}

// ask is Ask with a timeout.
func (s running) ask(timeout time.Duration, verb, form string, names ...string) error {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	return s.Ask(ctx, verb, form, names)
}

// topology implements Cluster. Its first node owns all sharded channels.
type topology struct {
	nodes     atomic.Pointer[[]*node]
	learn     func(error) // may be nil
	reloadErr error
}

// newCluster returns the Host of a whole cluster.
func newCluster(nodes ...*node) (*Host, *topology) {
	c := new(topology)
	c.set(nodes...)
	return &Host{Dial: nodes[0].Dial, Leases: lease.New(lease.Options{}), Cluster: c, PingEvery: pingEvery}, c
}

func (c *topology) set(nodes ...*node)           { c.nodes.Store(&nodes) }
func (c *topology) HostOf([]byte) *Host          { return c.Hosts()[0] }
func (c *topology) Reload(context.Context) error { return c.reloadErr }

func (c *topology) Hosts() (hosts []*Host) {
	for _, n := range *c.nodes.Load() {
		hosts = append(hosts, &n.Host)
	}
	return hosts
}

func (c *topology) Learn(err error) {
	if c.learn != nil {
		c.learn(err)
	}
}
