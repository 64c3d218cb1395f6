// Package node is one Raft node of jobd: the replicated log (hashicorp/raft) and the state that
// results from it (package queue). It handles bootstrap, membership, versions and leadership. It
// knows nothing of clients.
//
// A node's id is created with its directory, and Raft connections are bound to ids. So a node that
// lost its disk is a new node: it cannot vote for its predecessor, joins as a non-voter, and is
// promoted once it has caught up. A cluster has an id too, and refuses the nodes of any other.
package node

import (
	"cmp"
	"context"
	"errors"
	"io"
	"log/slog"
	"math"
	"net"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/hashicorp/raft"

	"github.com/fdengine/fullduplex/internal/tlscert"
	"github.com/fdengine/fullduplex/jobs/internal/queue"
	"github.com/fdengine/fullduplex/jobs/internal/store"
	"github.com/fdengine/fullduplex/jobs/internal/transport"
	"github.com/fdengine/fullduplex/jobs/wire"
	"github.com/fdengine/fullduplex/panics"
)

// Options configures a Node. Dir, Addr and Dial are required.
type Options struct {
	Dir  string // data directory; only one process may use it at a time
	Addr string // host:port at which other nodes and clients reach this node
	// Peers are the addresses of all nodes, including Addr, in the same order on every node. A node
	// with an empty directory joins the cluster that any peer belongs to. If all peers answer and
	// none has a cluster, the first peer with a Backup founds one, or else the first peer. Without
	// Peers, a node with an empty directory founds its own cluster; see FoundAfter.
	Peers    []string
	Backup   io.Reader     // optional backup to restore into a new cluster; the node fails if it is unusable
	Secret   string        // shared secret that authenticates nodes to each other; empty means none
	Failover time.Duration // how long the leader may be silent before an election starts; default 1 s
	MinFree  int64         // used if Limits.MinFree is 0
	Dial     func(ctx context.Context, addr string) (net.Conn, error)
	Log      *slog.Logger // default slog.Default()

	// Events is called with queue and job events. Changed is called when [Node.Term] may have
	// changed. Both may be nil. They must not block or call the Node.
	Events  func([]wire.Event)
	Changed func()

	// FoundAfter is how long an empty node without Peers waits before it founds a cluster. If a
	// cluster contacts it meanwhile as a member, it joins that one instead. Default: no wait.
	FoundAfter time.Duration

	Limits Limits // new jobs that would exceed these limits are refused
	// ReplyLimit is optional; see [queue.State.LimitReplies]. It is called with the state locked.
	ReplyLimit func(id string) int
	// Certificate is optional, and returns the dates of the certificate that the node presents now.
	Certificate func() tlscert.Validity
}

// maxFailover caps Options.Failover, so that the multiples that we and Raft compute do not overflow.
const maxFailover = 10 * 365 * 24 * time.Hour

func (o Options) withDefaults() Options {
	o.Failover = min(cmp.Or(o.Failover, time.Second), maxFailover)
	o.Limits.MinFree = cmp.Or(o.Limits.MinFree, o.MinFree)
	if o.Log == nil {
		o.Log = slog.Default()
	}
	if o.Events == nil {
		o.Events = func([]wire.Event) {}
	}
	if o.Changed == nil {
		o.Changed = func() {}
	}
	return o
}

// Node is safe for concurrent use.
type Node struct {
	o            Options
	store        *store.Store
	transport    *transport.Transport
	machine      *machine
	raft         atomic.Pointer[raft.Raft] // nil while the node has no cluster
	full         atomic.Bool               // free disk space is below Limits.MinFree
	nextSnapshot atomic.Int64              // bytes of disk space to keep free for the next snapshot

	// Only watchCertificate changes these.
	validity  atomic.Pointer[tlscert.Validity]
	withdrawn atomic.Pointer[error] // the certificate's fault, while the node leaves the service to the others

	// State for joining a cluster.
	origin       string                 // digest of Options.Backup
	backup       *queue.State           // parsed Options.Backup, until it is used; owned by the join goroutine
	waitReason   atomic.Pointer[string] // what the node is waiting for
	caller       atomic.Pointer[string] // address of a node whose cluster expects a member at this address
	dialedLeader atomic.Bool            // this node has successfully dialed a leader

	// Leader state. Lock order: changing, then proposer.
	leading    atomic.Uint64 // latest term in which this node was leader and had applied the whole log
	term       atomic.Uint64 // latest term in which this node served requests
	suspended  atomic.Int32  // requests are refused while this is positive
	version    atomic.Int64  // cluster version of new entries
	changing   chan struct{} // a semaphore for changes of membership and version
	replacing  atomic.Int32  // number of removed members whose replacement is not added yet
	proposer   proposer
	admission  admission
	capacities capacities
	stalls     stalls
	reads      chan struct{} // signals that a read is waiting for heartbeats
	hangups    chan string   // receives the leader's address when a connection from it closes

	ctx     context.Context // canceled by Close or the first failure
	cancel  context.CancelFunc
	closing atomic.Bool
	close   func() error
	wg      sync.WaitGroup
	failed  chan error
}

// Open opens the node, and founds or joins a cluster in the background when the directory is empty.
// A damaged directory is left unchanged, and the error says what to do.
func Open(o Options) (*Node, error) { return openOn(nil, o) }

// openOn is like Open, but lets tests replace the file system.
func openOn(fs vfs.FS, o Options) (_ *Node, err error) {
	o = o.withDefaults()
	if err := os.MkdirAll(o.Dir, 0o700); err != nil {
		return nil, err
	}
	o.Limits = o.Limits.resolve(o.Dir, o.Log)
	n := &Node{
		o: o, failed: make(chan error, 1),
		changing: make(chan struct{}, 1), reads: make(chan struct{}, 1), hangups: make(chan string, 1),
	}
	if n.store, err = store.Open(store.Options{Dir: o.Dir, OnFailure: n.fail, FS: fs}); err != nil {
		return nil, advise(o.Dir, err)
	}
	n.ctx, n.cancel = context.WithCancel(context.Background())
	n.close = sync.OnceValue(n.shutDown)
	n.validity.Store(new(tlscert.Validity))
	n.waitReason.Store(new("starting"))
	n.stalls.abandon.Store(new(make(chan struct{})))
	broken := make(chan error, 1)
	n.machine = &machine{state: queue.NewStored(n.store), store: n.store, served: &n.term, events: o.Events, replyLimit: o.ReplyLimit, failed: broken}
	n.transport = transport.New(transport.Options{
		Addr: o.Addr, Raft: n.raft.Load, Hangup: n.hangup, SnapshotIndex: n.store.SnapshotIndex, Fill: n.store.Fill, Logger: logger(o.Log),
		Applied: n.machine.applied.Load, DiskWait: n.store.Stalled,
		Dial: func(ctx context.Context, node, addr string) (net.Conn, error) {
			return n.client().DialRaft(ctx, node, addr)
		},
	})
	n.wg.Go(func() { n.awaitStop(broken) })
	if o.Backup != nil {
		err = n.readBackup()
	}
	switch {
	case err != nil:
	case !n.store.Empty():
		err = n.start()
	case len(o.Peers) < 2 && (o.FoundAfter <= 0 || o.Backup != nil):
		err = n.found()
	}
	if err != nil {
		return nil, errors.Join(advise(o.Dir, err), n.Close())
	}
	n.wg.Go(n.join)
	if o.Certificate != nil {
		n.wg.Go(n.watchCertificate)
	}
	return n, nil
}

func (n *Node) id() raft.ServerID { return raft.ServerID(n.store.Identity().Node) }

// start starts Raft and the goroutines that depend on it.
func (n *Node) start() error {
	if err := n.store.DropStaleSuffix(); err != nil {
		return err
	}
	n.machine.load()
	n.reserveSpace()
	c := raft.DefaultConfig()
	c.LocalID = n.id()
	c.Logger = logger(n.o.Log)
	c.HeartbeatTimeout = n.o.Failover
	c.ElectionTimeout = n.o.Failover
	c.LeaderLeaseTimeout = n.o.Failover
	c.CommitTimeout = 5 * time.Millisecond
	c.MaxAppendEntries, c.BatchApplyCh = 512, true
	// Disable Raft's own snapshots and log truncation. Node.compact does that work instead.
	c.SnapshotInterval = 24 * time.Hour
	c.SnapshotThreshold = math.MaxUint64
	c.TrailingLogs = math.MaxUint64
	c.NoLegacyTelemetry = true
	c.NoSnapshotRestoreOnStart = true
	c.ShutdownOnRemove = false
	err := panics.Isolate("raft", func() error {
		logs := haltingStore{n.store}
		r, err := raft.NewRaft(c, n.machine, logs, &voteStore{StableStore: logs}, n.store.Snapshots(), n.transport)
		n.raft.Store(r)
		return err
	})
	if err != nil {
		return cmp.Or(n.store.Err(), err)
	}
	if voters := n.voters(); len(voters) == 1 && voters[0].ID == n.id() {
		n.transport.Campaign() // the only voter need not wait for the election timeout
	}
	for _, loop := range []func(){
		n.lead, n.awaitFounders, n.watchLeader, n.watchProgress, n.adaptTimeouts, n.promptReads, n.compact, n.watchDisk, n.comparePeers,
	} {
		n.wg.Go(loop)
	}
	return nil
}

// awaitStop waits for Close or a failure. It then shuts down the transport and Raft, which unblocks
// every goroutine that waits for them.
func (n *Node) awaitStop(broken <-chan error) {
	select {
	case err := <-broken:
		n.fail(err)
	case <-n.ctx.Done():
	}
	_ = n.transport.Close()
	if r := n.raft.Load(); r != nil {
		_ = r.Shutdown().Error() // Error only waits for the shutdown to finish
	}
}

// Close stops the node. A leader first commits what it has accepted and transfers leadership, for
// which it waits a few seconds at most.
func (n *Node) Close() error { return n.close() }

func (n *Node) shutDown() (err error) {
	n.closing.Store(true)
	defer time.AfterFunc(surveyTimeout+2*transferTimeout, n.cancel).Stop()
	if r := n.raft.Load(); r != nil && n.leads(r.CurrentTerm()) && n.Healthy() {
		n.stepDown()
		n.suspend()
		_ = n.drain() // requests still in flight afterward get UNCERTAIN
	}
	n.cancel()
	n.wg.Wait()
	if r := n.raft.Load(); r != nil { // Raft may have started after awaitStop checked for it
		err = r.Shutdown().Error()
	}
	return errors.Join(err, n.store.Close())
}
