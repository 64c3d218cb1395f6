package redis

import (
	"cmp"
	"context"
	"fmt"
	"strings"
	"sync"
	"time"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/redis/internal/failure"
	"github.com/fdengine/fullduplex/redis/internal/lease"
	"github.com/fdengine/fullduplex/redis/internal/pubsub"
)

// SubscribeOptions select the initial topics of a Subscription, and its policy for a slow receiver.
type SubscribeOptions struct {
	Channels, Patterns, ShardChannels []string

	// Buffer is how many messages can be queued for the receiver; default 1024.
	Buffer int
	// Block stops reading from the server while the buffer is full. The server then buffers
	// messages, and closes the connection at its own limit, which is reported as a Missed. While a
	// change or Ping waits for its confirmation, the buffer takes up to 32 MiB more. Beyond that a
	// Ping waits, and a change drops messages, but only if the receiver has taken none for a second.
	// Those messages are counted in a Missed.
	//
	// Without Block, a full buffer waits up to 100 ms for its receiver, and 250 ms for a whole burst.
	// Then messages that do not fit are dropped without a wait, until the receiver has caught up. A
	// Missed in their position reports how many.
	//
	// Keep an Engine.ReadTimeout with Block. Without one, a failed ping causes no reconnect while
	// reads still work, as they can on a wrapped connection.
	Block bool
}

// command returns the name of the first command that subscribing with o sends.
func (o SubscribeOptions) command() string {
	switch {
	case len(o.Channels) == 0 && len(o.Patterns) > 0:
		return "PSUBSCRIBE"
	case len(o.Channels) == 0 && len(o.ShardChannels) > 0:
		return "SSUBSCRIBE"
	}
	return "SUBSCRIBE"
}

// Subscription receives published messages over a dedicated connection. If that is lost, it
// reconnects, restores all subscriptions, and reports the gap in a Message with Missed. It is safe
// for concurrent use. To follow many channels, add them to one Subscription.
//
// On a cluster, keyspace notifications come from all masters, over one more connection to each. Set
// notify-keyspace-events on every node, replicas included. A notification channel, or a pattern
// that can match one, such as "*", is subscribed on every master. Ordinary messages still arrive
// once. For notifications:
//
//   - Subscribing fails unless every master confirms. Events are ordered within a shard only.
//   - A failover and a shard that joins or leaves each produce a [Missed]. So does a shard that
//     stays down, every Engine.MaxOutage.
//   - A new shard is subscribed once it owns a slot. Events can repeat while a node changes its
//     role.
//   - A PUBLISH to a notification channel arrives once for each master.
type Subscription struct {
	topics *pubsub.Subscription
	box    *inbox
	hooks  *hooks          // the interceptors without the tracer; may be nil
	ctx    context.Context // canceled when the subscription or the client is closed
	cancel context.CancelFunc
	done   chan struct{}
	out    chan Message
	once   sync.Once // starts the goroutine that feeds the out channel
}

// Subscribe subscribes to channels. It returns when the server has confirmed all of them, or ctx is
// done. If Engine.MaxOutage is set, it fails with fdengine.ErrUnavailable after that long without a
// connection.
func (c *Client) Subscribe(ctx context.Context, channels ...string) (*Subscription, error) {
	return c.SubscribeTo(ctx, SubscribeOptions{Channels: channels})
}

// PSubscribe is like Subscribe for all channels that match the given patterns.
func (c *Client) PSubscribe(ctx context.Context, patterns ...string) (*Subscription, error) {
	return c.SubscribeTo(ctx, SubscribeOptions{Patterns: patterns})
}

// SSubscribe is like Subscribe for sharded channels, to which SPUBLISH publishes. In a cluster, all
// sharded channels of one Subscription must be in the same slot.
func (c *Client) SSubscribe(ctx context.Context, channels ...string) (*Subscription, error) {
	return c.SubscribeTo(ctx, SubscribeOptions{ShardChannels: channels})
}

// SubscribeTo is the general form of Subscribe. An error means that there is no subscription.
func (c *Client) SubscribeTo(ctx context.Context, o SubscribeOptions) (s *Subscription, err error) {
	if c.hooks == nil {
		return c.subscribe(ctx, o)
	}
	call := c.hooks.newBatch("", o.cmds())
	call.Name, call.size = o.command(), 0
	err = call.run(ctx, nil, func(ctx context.Context) (err error) {
		if s, err = c.subscribe(ctx, o); err == nil {
			s.hooks = c.hooks.untraced
		}
		return err
	})
	return s, err
}

// cmds returns the subscribe commands for o, to show to interceptors.
func (o SubscribeOptions) cmds() (cmds []*Cmd) {
	for i, names := range [][]string{o.Channels, o.Patterns, o.ShardChannels} {
		if len(names) > 0 {
			cmds = append(cmds, putAll(Build([]string{"SUBSCRIBE", "PSUBSCRIBE", "SSUBSCRIBE"}[i]), names))
		}
	}
	return cmds
}

func (c *core) subscribe(ctx context.Context, o SubscribeOptions) (s *Subscription, err error) {
	if o.Buffer < 0 {
		return nil, fmt.Errorf("redis: Buffer is %d, it must be at least 0", o.Buffer)
	}
	// A call from inside OnConnect must fail, because waiting for the connection would deadlock.
	if c.router.dialing(ctx) || c.backend.primaryOf(nil).leases.Conns.Dialing(ctx) {
		return nil, failure.NotSent(fdengine.ErrReentrant, nil)
	}
	if !c.leases.Hold() {
		return nil, failure.NotSent(fdengine.ErrClosed, nil)
	}
	s = &Subscription{box: newInbox(cmp.Or(o.Buffer, 1024), o.Block), done: make(chan struct{}), out: make(chan Message)}
	s.ctx, s.cancel = context.WithCancel(c.leases.Open)
	s.topics = pubsub.New(s.ctx, &c.host, sink{s.box})
	s.topics.Blocks = o.Block
	// Queue the topics before the first dial, because they select the master of a cluster.
	confirmations := []pubsub.Wait{
		s.topics.Queue("subscribe", "", o.Channels),
		s.topics.Queue("subscribe", "p", o.Patterns),
		s.topics.Queue("subscribe", "s", o.ShardChannels),
	}
	s.box.addAsking(1)
	defer s.box.addAsking(-1)
	go s.run(c.leases)
	for _, wait := range confirmations {
		if err := wait(ctx); err != nil {
			_ = s.Close()
			return nil, err
		}
	}
	return s, nil
}

// run serves the subscription until it is closed. It then waits for the goroutine started by the
// Channel method to exit, and calls held.Release, for which the client's shutdown waits.
func (s *Subscription) run(held *lease.Pool) {
	defer held.Release()
	defer func() {
		s.cancel()
		s.once.Do(func() { close(s.out) })
		for range s.out { // wait until the goroutine started by the Channel method closes s.out
		}
		close(s.done)
	}()
	s.topics.Run()
}

// ask sends a subscribe, unsubscribe or ping request through the interceptors and waits for its
// confirmation. form is the command prefix: "", "p" or "s".
func (s *Subscription) ask(ctx context.Context, verb, form string, names []string) error {
	add := s.box.addAsking
	if verb == "ping" {
		add = s.box.addPinging
	}
	add(1)
	defer add(-1)
	if s.hooks == nil {
		return s.topics.Ask(ctx, verb, form, names)
	}
	cmd := Build(strings.ToUpper(form + verb))
	if verb != "ping" {
		putAll(cmd, names)
	}
	return s.hooks.newCall(cmd).run(ctx, nil, func(ctx context.Context) error { return s.topics.Ask(ctx, verb, form, names) })
}

// Subscribe adds channels and returns when the server has confirmed them. On error, none of them is
// added.
func (s *Subscription) Subscribe(ctx context.Context, channels ...string) error {
	return s.ask(ctx, "subscribe", "", channels)
}

// PSubscribe subscribes to additional patterns.
func (s *Subscription) PSubscribe(ctx context.Context, patterns ...string) error {
	return s.ask(ctx, "subscribe", "p", patterns)
}

// SSubscribe subscribes to additional sharded channels.
func (s *Subscription) SSubscribe(ctx context.Context, channels ...string) error {
	return s.ask(ctx, "subscribe", "s", channels)
}

// Unsubscribe removes channels and returns when the server has confirmed that. Buffered messages
// are still delivered. On error, the channels may keep delivering messages until the connection
// closes, but are not resubscribed after a reconnect.
//
// Without channels it does nothing, unlike in go-redis: see [Subscription.UnsubscribeAll].
func (s *Subscription) Unsubscribe(ctx context.Context, channels ...string) error {
	return s.ask(ctx, "unsubscribe", "", channels)
}

// PUnsubscribe unsubscribes from patterns. Without patterns it does nothing.
func (s *Subscription) PUnsubscribe(ctx context.Context, patterns ...string) error {
	return s.ask(ctx, "unsubscribe", "p", patterns)
}

// SUnsubscribe unsubscribes from sharded channels. Without channels it does nothing.
func (s *Subscription) SUnsubscribe(ctx context.Context, channels ...string) error {
	return s.ask(ctx, "unsubscribe", "s", channels)
}

// UnsubscribeAll is like Unsubscribe for all channels, patterns and sharded channels. The
// subscription stays open.
func (s *Subscription) UnsubscribeAll(ctx context.Context) (err error) {
	for _, form := range []string{"", "p", "s"} {
		if names := s.topics.Names(form); len(names) > 0 {
			err = cmp.Or(err, s.ask(ctx, "unsubscribe", form, names))
		}
	}
	return cmp.Or(err, s.Err())
}

// Ping sends a PING on the subscription's connection and waits for the reply.
func (s *Subscription) Ping(ctx context.Context) error {
	return s.ask(ctx, "ping", "", []string{""})
}

// Receive returns the next message, which may be a report with Missed set. It blocks until one
// arrives or ctx is done. Once the subscription is closed, it returns the remaining buffered
// messages and then an error. That is fdengine.ErrClosed after Close, or the permanent error that
// prevents a reconnect, such as a login that has been refused for Engine.MaxOutage.
func (s *Subscription) Receive(ctx context.Context) (Message, error) { return s.box.receive(ctx) }

// Channel returns a channel that delivers the messages, as an alternative to Receive for range and
// select. It is closed when the subscription is closed; Err then returns the reason. It shares the
// subscription's buffer and overflow policy.
func (s *Subscription) Channel() <-chan Message {
	s.once.Do(func() {
		go func() {
			defer close(s.out)
			for {
				m, err := s.box.receive(context.Background())
				if err != nil {
					return
				}
				select {
				case s.out <- m:
				case <-s.ctx.Done(): // exit even if the user has stopped reading the channel
					return
				}
			}
		}()
	})
	return s.out
}

// Err returns the reason why the subscription was closed, or nil while it is active.
func (s *Subscription) Err() error {
	return sink{s.box}.Err()
}

// Close closes the subscription and its connection, without waiting.
func (s *Subscription) Close() error {
	s.box.end(fdengine.ErrClosed)
	s.cancel()
	return nil
}

// Done returns a channel that is closed when the subscription is closed and its goroutines and
// connection are gone.
func (s *Subscription) Done() <-chan struct{} { return s.done }

// Message is a published message, or if Missed is set, a report of missing ones.
type Message struct {
	Channel string
	Pattern string // the pattern that matched, for a PSubscribe; else empty
	Payload []byte // owned by the receiver
	Missed  *Missed
}

// Missed reports that messages are, or may be, missing at this position. Dropped or From is set, or
// both.
type Missed struct {
	Dropped int // exact number of messages dropped because the buffer was full
	// From and To are set if the connection was lost. Messages published between them may be
	// missing. From is when the last answered request was sent, and To is when all subscriptions
	// were restored.
	//
	// The subscription sends a PING every Engine.PingEvery to advance From. Without those pings,
	// From is when data last arrived, which is too late if the server has discarded a backlog. With
	// SubscribeOptions.Block it then goes back to the last change, Ping or reconnect.
	From, To time.Time
	Cause    error // the error that closed the connection
}

// add merges n into m. The gaps of different shards may overlap.
func (m *Missed) add(n Missed) {
	m.Dropped += n.Dropped
	if m.From.IsZero() || !n.From.IsZero() && n.From.Before(m.From) {
		m.From = n.From
	}
	if !n.To.IsZero() && !n.To.Before(m.To) {
		m.To, m.Cause = n.To, n.Cause
	}
}

// inbox is the bounded buffer between the connections of a subscription and any number of receivers.
type inbox struct {
	limit   int  // capacity in messages
	block   bool // when full, the put method waits for room without a time limit
	changed sync.Cond
	mu      struct {
		sync.Mutex
		queue  []Message // messages and gap reports, oldest first
		array  []Message // the start of the array of queue, with length 0
		held   int       // number of messages in queue, not counting gap reports
		missed Missed    // lost messages not yet reported in the queue field; they follow its last element
		err    error     // why the inbox was closed; nil while it is open

		patience pubsub.Patience // limits the waits without block
		asking   int             // changes that wait for a confirmation from the server
		pinging  int             // pings that do so
		overflow int             // bytes by which queue has grown since it reached the limit
		stuck    bool            // the receiver has taken no message since a wait of stuckAfter
		grown    bool            // the array of queue may be larger than the limit needs
	}
}

func newInbox(limit int, block bool) *inbox {
	b := &inbox{limit: limit, block: block}
	b.changed.L = &b.mu
	return b
}

// maxOverflow is how many bytes a blocking inbox takes beyond its limit, so that a confirmation
// behind them can be read. It equals the backlog at which a server disconnects by default.
const maxOverflow = 32 << 20

// size estimates the memory of a queued message, in bytes.
func (m *Message) size() int { return 64 + len(m.Channel) + len(m.Pattern) + len(m.Payload) }

func (b *inbox) fullLocked() bool { return b.mu.held >= b.limit && b.mu.err == nil }

// put adds a message to the queue. If the inbox is full, it waits or drops the message as
// SubscribeOptions.Block describes.
func (b *inbox) put(m Message) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.block {
		b.blockLocked()
	} else if b.fullLocked() {
		b.waitBrieflyLocked()
	}
	switch {
	case b.mu.err != nil:
		return
	case !b.fullLocked():
		b.mu.overflow = 0
	case b.block && b.mu.overflow < maxOverflow:
		b.mu.overflow, b.mu.grown = b.mu.overflow+m.size(), true
	default:
		b.mu.missed.Dropped++
		return
	}
	b.flushLocked()
	b.pushLocked(m)
	b.mu.held++
	b.changed.Broadcast()
}

// pushLocked appends m to the queue. An empty queue starts again at the front of its array.
func (b *inbox) pushLocked(m Message) {
	if len(b.mu.queue) == 0 {
		b.mu.queue = b.mu.array
	}
	moves := len(b.mu.queue) == cap(b.mu.queue)
	b.mu.queue = append(b.mu.queue, m)
	if moves {
		b.mu.array = b.mu.queue[:0]
	}
}

// addPinging is addAsking for a Ping, which is not worth dropping a message for.
func (b *inbox) addPinging(n int) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.mu.pinging += n
	b.changed.Broadcast()
}

// stuckAfter is how long a receiver may take no message before it is assumed to be the caller that
// waits for a confirmation.
const stuckAfter = time.Second

// blockLocked waits until there is room, or until waiting would keep a confirmation from the receiver.
func (b *inbox) blockLocked() {
	for b.fullLocked() {
		switch held := b.mu.held; {
		case b.mu.asking == 0 && (b.mu.pinging == 0 || b.mu.overflow >= maxOverflow):
			b.changed.Wait()
		case b.mu.overflow < maxOverflow || b.mu.stuck:
			return
		default:
			b.mu.stuck = b.waitWhileLocked(stuckAfter, func() bool { return b.fullLocked() && b.mu.held == held })
		}
	}
}

// waitBrieflyLocked waits for room as long as b.mu.patience allows.
func (b *inbox) waitBrieflyLocked() {
	if limit := b.mu.patience.Begin(); limit > 0 {
		b.mu.patience.End(b.waitWhileLocked(limit, b.fullLocked))
	}
}

// waitWhileLocked waits up to limit for a condition to end, and reports whether it still holds.
func (b *inbox) waitWhileLocked(limit time.Duration, holds func() bool) bool {
	end := time.Now().Add(limit)
	defer time.AfterFunc(limit, b.wake).Stop()
	for holds() && time.Now().Before(end) {
		b.changed.Wait()
	}
	return holds()
}

// wake makes all waiters check their conditions.
func (b *inbox) wake() {
	b.mu.Lock() // so that the wakeup cannot fall between a check and Wait
	defer b.mu.Unlock()
	b.changed.Broadcast()
}

// addAsking counts the calls that wait for a confirmation. Their caller may be the receiver, so put
// must not block meanwhile.
func (b *inbox) addAsking(n int) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.mu.asking += n
	b.changed.Broadcast()
}

// miss records that messages were lost after those now in the queue.
func (b *inbox) miss(m Missed) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.mu.missed.add(m)
	b.changed.Broadcast()
}

// flushLocked appends the pending report of lost messages, if any, to the queue.
func (b *inbox) flushLocked() {
	if b.mu.missed != (Missed{}) {
		b.pushLocked(Message{Missed: new(b.mu.missed)})
		b.mu.missed = Missed{}
	}
}

// receive waits for the oldest message and removes it. Once the inbox is closed and empty, it
// returns the error that closed it.
func (b *inbox) receive(ctx context.Context) (m Message, err error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if len(b.mu.queue) == 0 && ctx.Done() != nil {
		defer context.AfterFunc(ctx, b.wake)()
	}
	for {
		if len(b.mu.queue) == 0 {
			b.mu.patience.CaughtUp()
			if b.mu.grown {
				b.mu.queue, b.mu.array = nil, nil
				b.mu.grown = false
			}
			b.flushLocked()
		}
		switch {
		case ctx.Err() != nil:
			return m, ctx.Err()
		case len(b.mu.queue) > 0:
			m, b.mu.queue[0] = b.mu.queue[0], Message{}
			b.mu.queue = b.mu.queue[1:]
			if m.Missed == nil {
				b.mu.held--
				b.mu.overflow, b.mu.stuck = max(b.mu.overflow-m.size(), 0), false
				b.changed.Broadcast()
			}
			return m, nil
		case b.mu.err != nil:
			return m, b.mu.err
		}
		b.changed.Wait()
	}
}

// end closes the inbox with err, unless it is already closed. The put method then discards
// messages, and the receive method returns err once the queue is empty.
func (b *inbox) end(err error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.mu.err == nil {
		b.mu.err = err
		b.changed.Broadcast()
	}
}

// sink implements pubsub.Sink.
type sink struct{ *inbox }

func (s sink) Put(m pubsub.Message) {
	s.put(Message{Channel: m.Channel, Pattern: m.Pattern, Payload: m.Payload})
}
func (s sink) Miss(m pubsub.Missed) { s.miss(Missed(m)) }
func (s sink) End(err error)        { s.end(err) }

func (s sink) Err() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.mu.err
}
