// Package pubsub keeps subscriptions alive across reconnects, failovers and slot migrations, and
// reports the gaps. Buffering is left to its [Sink].
package pubsub

import (
	"context"
	"net"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/dialctx"
	"github.com/fdengine/fullduplex/redis/internal/dial"
	"github.com/fdengine/fullduplex/redis/internal/lease"
)

// Host is a client that subscriptions run on: that of one primary, or that of a whole cluster.
type Host struct {
	Dial    *dial.Config
	Leases  *lease.Pool
	Pushed  func(frame []byte) // receives push frames that are not pub/sub messages
	Cluster Cluster            // nil unless the Host is a whole cluster
	Down    func() bool        // reports whether a shard is known to be stalled or unreachable; may be nil

	// LeaveFirstMaster takes the error of a dial that began without a slot map, and reports whether
	// the cluster's only Host has moved to another master because of it. It may be nil.
	LeaveFirstMaster func(ctx context.Context, err error) bool

	PingEvery time.Duration // idle time before a PING is sent; negative: never
	MaxOutage time.Duration // if positive, limits a request's wait for a connection

	silentAt atomic.Pointer[time.Time] // when a subscription last gave up dialing, or nil; see noteDial
}

// Cluster is the topology of a cluster.
type Cluster interface {
	Hosts() []*Host
	// HostOf returns the primary of a channel, or for nil any primary that answers.
	HostOf(channel []byte) *Host
	// Learn refreshes the topology after a connection failed with err.
	Learn(err error)
	// Reload refreshes the topology and waits until a slot map is available.
	Reload(ctx context.Context) error
}

// Message is a published message.
type Message struct {
	Channel, Pattern string
	Payload          []byte
}

// Missed describes lost messages. It has the same fields as redis.Missed.
type Missed struct {
	Dropped  int
	From, To time.Time
	Cause    error
}

// Sink receives the output of a subscription. It must be safe for concurrent use.
type Sink interface {
	Put(Message) // may block until End is called
	Miss(Missed)
	End(error)  // closes the sink; only the first error is kept
	Err() error // returns the first error passed to End, or nil
}

// Subscription keeps a set of topics subscribed. It is safe for concurrent use.
type Subscription struct {
	// Blocks means that the sink's Put may wait for long, so that messages pile up on the server. Set
	// it before any method is called.
	Blocks bool

	dialing atomic.Pointer[dialctx.Trace] // trace of the latest dial

	created time.Time
	host    *Host
	sink    Sink
	feeds   *keyspaceFeeds // the per-shard subscriptions to keyspace notifications; nil outside a cluster
	ctx     context.Context
	cancel  context.CancelFunc
	done    chan struct{} // closed when the subscription's goroutines have exited
	mu      struct {
		sync.Mutex
		topics map[topic]*request // topics that are subscribed or have a subscribe pending
		queue  []*request         // unanswered requests, in order
		sent   int                // number of leading requests in queue that were written on conn
		conn   net.Conn           // nil while disconnected
		lost   time.Time          // when the last connection closed
		fault  error              // why the last connection or dial failed

		obsolete int    // requests in queue that were given up since the connection closed
		first    []byte // the name of the first topic, or nil
		sharded  int    // number of sharded channels in topics
		inSlot   string // the sharded channel that was added last; in a cluster all have its slot
	}
}

// topic is a channel or pattern.
type topic struct {
	form string // the prefix of its commands: "" for a channel, "p" for a pattern, "s" for a sharded channel
	name string
}

// String describes t for an error.
func (t topic) String() string {
	kinds := map[string]string{"": "channel", "p": "pattern", "s": "sharded channel"}
	return kinds[t.form] + " " + strconv.Quote(t.name)
}

// New returns a subscription without topics. It stops when ctx is done or Run fails.
func New(ctx context.Context, host *Host, sink Sink) *Subscription {
	s := &Subscription{created: time.Now(), host: host, sink: sink, done: make(chan struct{})}
	s.ctx, s.cancel = context.WithCancel(ctx)
	s.mu.topics = map[topic]*request{}
	if host.Cluster != nil {
		s.feeds = newKeyspaceFeeds(s)
	}
	return s
}

// Run serves the subscription until it stops, and then closes the sink. Call it once.
func (s *Subscription) Run() {
	defer func() {
		s.cancel()
		s.sink.End(fdengine.ErrClosed) // no effect if the sink already has an error
		if s.feeds != nil {
			s.feeds.wait()
		}
		close(s.done)
	}()
	context.AfterFunc(s.ctx, func() { s.sink.End(fdengine.ErrClosed) }) // releases a blocked Put
	if err := (&subscriber{Subscription: s}).reconnect(); err != nil {
		s.sink.End(err)
	}
}
