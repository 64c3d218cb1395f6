package redis

import (
	"context"
	"sync"
	"time"

	"github.com/fdengine/fullduplex/redis/internal/pubsub"
)

// Message is what a Subscription receives: a published message, or word that some are missing.
type Message struct {
	Channel string
	Pattern string // the pattern that matched, for a PSubscribe; else empty
	Payload []byte // the receiver's own
	Missed  *Missed
}

// Missed says that messages are missing here, or may be. One of Dropped and From is set, or both.
type Missed struct {
	Dropped int // messages that did not fit into the buffer; exact
	// The connection was lost: what was published between From, when the server was last heard, and
	// To, when it had all subscriptions again, has not arrived, or not all of it.
	From, To time.Time
	Cause    error // what ended the connection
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
	limit   int  // messages
	block   bool // put waits for room instead of dropping
	changed sync.Cond
	mu      struct {
		sync.Mutex
		queue  []Message // words of missing ones included
		held   int       // messages in queue
		missed Missed    // behind the queue
		err    error     // why it ended
	}
}

func newInbox(limit int, block bool) *inbox {
	b := &inbox{limit: limit, block: block}
	b.changed.L = &b.mu
	return b
}

// put adds a message, or drops it, or waits for room, as was chosen.
func (b *inbox) put(m Message) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for b.block && b.mu.held == b.limit && b.mu.err == nil {
		b.changed.Wait()
	}
	switch {
	case b.mu.err != nil:
	case b.mu.held == b.limit:
		b.mu.missed.Dropped++
	default:
		b.flushLocked()
		b.mu.queue = append(b.mu.queue, m)
		b.mu.held++
		b.changed.Broadcast()
	}
}

// miss notes that something is missing behind what was put.
func (b *inbox) miss(m Missed) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.mu.missed.add(m)
	b.changed.Broadcast()
}

// flushLocked puts the word of what is missing in its place.
func (b *inbox) flushLocked() {
	if m := b.mu.missed; m != (Missed{}) {
		b.mu.queue = append(b.mu.queue, Message{Missed: &m})
		b.mu.missed = Missed{}
	}
}

// receive takes the oldest; when the inbox has ended and is empty, it returns the reason.
func (b *inbox) receive(ctx context.Context) (m Message, err error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if len(b.mu.queue) == 0 && ctx.Done() != nil {
		defer context.AfterFunc(ctx, func() {
			b.mu.Lock() // else it could come between the look at ctx and the wait
			defer b.mu.Unlock()
			b.changed.Broadcast()
		})()
	}
	for {
		if len(b.mu.queue) == 0 {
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
				b.changed.Broadcast()
			}
			return m, nil
		case b.mu.err != nil:
			return m, b.mu.err
		}
		b.changed.Wait()
	}
}

// end makes put do nothing, and receive return the first err when the rest is received.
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
