package node

import (
	"context"
	"io"
	"log/slog"
	"net"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/jobs/internal/queue"
	"github.com/fdengine/fullduplex/jobs/wire"
)

// cluster runs real nodes over in-memory links that a test can cut.
type cluster struct {
	t     *testing.T
	peers []string
	dirs  map[string]string
	disks map[string]vfs.FS                             // by node address; a node without an entry uses the real disk
	taps  atomic.Pointer[func(link, net.Conn) net.Conn] // wraps the dialer's end of new connections
	lag   atomic.Int64                                  // nanoseconds by which each reply is delayed; see idle
	wg    sync.WaitGroup
	mu    struct {
		sync.Mutex
		nodes map[string]*Node
		links map[link][]net.Conn
		cut   map[link]bool
		log   strings.Builder
	}
}

type link struct{ from, to string }

func newCluster(t *testing.T, peers ...string) *cluster {
	c := &cluster{t: t, peers: peers, dirs: map[string]string{}}
	c.mu.nodes = map[string]*Node{}
	c.mu.links = map[link][]net.Conn{}
	c.mu.cut = map[link]bool{}
	for _, addr := range []string{"a", "b", "c", "d"} {
		c.dirs[addr] = t.TempDir()
	}
	t.Cleanup(func() {
		c.kill("a", "b", "c", "d")
		c.wg.Wait()
		if t.Failed() {
			t.Log(c.log())
		}
	})
	return c
}

// startThree starts a cluster of the nodes a, b and c, and waits until all are ready.
func startThree(t *testing.T) *cluster {
	c := newCluster(t, "a", "b", "c")
	c.start(c.peers...)
	c.ready(c.peers...)
	return c
}

func (c *cluster) Write(b []byte) (int, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.mu.log.Write(b)
}

func (c *cluster) log() string {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.mu.log.String()
}

func (c *cluster) node(addr string) *Node {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.mu.nodes[addr]
}

func (c *cluster) start(addrs ...string) {
	for _, addr := range addrs {
		c.open(Options{Addr: addr, Peers: c.peers})
	}
}

func (c *cluster) open(o Options) *Node {
	o.Dir, o.Log = c.dirs[o.Addr], slog.New(slog.NewTextHandler(c, nil)).With("node", o.Addr)
	o.Dial = func(_ context.Context, to string) (net.Conn, error) { return c.dial(link{o.Addr, to}) }
	n, err := openOn(c.disks[o.Addr], o)
	require.NoError(c.t, err)
	c.mu.Lock()
	defer c.mu.Unlock()
	c.mu.nodes[o.Addr] = n
	return n
}

func (c *cluster) dial(l link) (net.Conn, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	n := c.mu.nodes[l.to]
	if n == nil || c.mu.cut[l] {
		return nil, syscall.ECONNREFUSED
	}
	near, there := net.Pipe()
	here := laggingConn{near, &c.lag}
	c.mu.links[l] = append(c.mu.links[l], there)
	c.wg.Go(func() {
		if _, err := io.ReadFull(there, make([]byte, 1)); err == nil {
			n.Peer(there)
		}
	})
	if tap := c.taps.Load(); tap != nil {
		return (*tap)(l, here), nil
	}
	return here, nil
}

// laggingConn delays what it reads.
type laggingConn struct {
	net.Conn
	lag *atomic.Int64
}

func (c laggingConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	if err == nil {
		time.Sleep(time.Duration(c.lag.Load()))
	}
	return n, err
}

// idle lets d pass with a round-trip time that is far below all timeouts. Without one, an idle leader
// sends each follower over a hundred empty appends a second, which are costly under the race detector.
func (c *cluster) idle(d time.Duration) {
	const roundTrip = 40 * time.Millisecond
	c.lag.Store(int64(roundTrip))
	time.Sleep(d - roundTrip)
	c.lag.Store(0)
	time.Sleep(roundTrip)
}

func (c *cluster) tap(wrap func(link, net.Conn) net.Conn) { c.taps.Store(&wrap) }

// sever closes the connections dialed by node from to node to. If cut is true, later dials on that
// link are refused; otherwise they are allowed again.
func (c *cluster) sever(from, to string, cut bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.mu.cut[link{from, to}] = cut
	for _, conn := range c.mu.links[link{from, to}] {
		_ = conn.Close()
	}
	delete(c.mu.links, link{from, to})
}

// kill stops nodes without a leadership transfer.
func (c *cluster) kill(addrs ...string) {
	for _, addr := range addrs {
		if n := c.node(addr); n != nil {
			c.mu.Lock()
			delete(c.mu.nodes, addr)
			c.mu.Unlock()
			n.cancel()
			require.NoError(c.t, n.Close())
		}
	}
}

func (c *cluster) wipe(addr string) {
	c.kill(addr)
	require.NoError(c.t, os.RemoveAll(c.dirs[addr]))
}

func (c *cluster) until(f func() bool) {
	c.t.Helper()
	require.Eventually(c.t, f, time.Minute, 10*time.Millisecond)
}

func (c *cluster) ready(addrs ...string) {
	c.t.Helper()
	for _, addr := range addrs {
		c.until(func() bool { return c.node(addr).Ready() == nil })
	}
}

func (c *cluster) leader() (n *Node) {
	c.t.Helper()
	c.until(func() bool {
		for addr := range c.dirs {
			n = c.node(addr)
			if n != nil && n.Term() != 0 {
				return true
			}
		}
		return false
	})
	return n
}

func (c *cluster) submit(id string) {
	n := c.leader()
	_, err := n.Apply(n.Term(), wire.Submit{Job: wire.Job{ID: id, Queue: "q"}}.Append(nil)).Wait()
	require.NoError(c.t, err)
}

func (c *cluster) job(id string) (j *wire.Record) {
	n := c.leader()
	require.NoError(c.t, n.Read(n.Term()).Do(func(s *queue.State) { j = s.Get(id) }))
	return j
}
