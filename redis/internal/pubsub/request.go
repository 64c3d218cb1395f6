package pubsub

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/fdengine/fullduplex/carry"
	"github.com/fdengine/fullduplex/cluster"
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/redis/internal/failure"
)

// request is one command of a Subscription. While there is no connection, it stays queued.
type request struct {
	verb       string // the command's name in lower case, such as "psubscribe", "ping" or "auth"
	login      []any  // the arguments of an AUTH request; cleared once it is written
	awaitsPing bool   // the AUTH was answered, but not yet the PING behind it
	background bool   // later requests do not wait for the reply
	topic      topic
	callers    int           // number of calls that wait for the reply or have received it
	sentAt     time.Time     // when the request was last written; zero: never
	answered   bool          // the request was answered on some connection
	done       chan struct{} // closed when it is answered
	err        error         // the result of the first answer
}

func (r *request) answer(err error) {
	if !r.answered {
		r.answered, r.err = true, err
		close(r.done)
	}
}

// Ask sends a request for each name and waits for the replies. verb is "subscribe", "unsubscribe"
// or "ping". form is "" for channels, "p" for patterns and "s" for sharded channels. A failed
// subscribe adds none of the names.
func (s *Subscription) Ask(ctx context.Context, verb, form string, names []string) error {
	return s.Queue(verb, form, names)(ctx)
}

// Wait waits for the replies to queued requests. Call it once.
type Wait func(context.Context) error

// Queue is the part of Ask that does not wait. It may be called before Run.
func (s *Subscription) Queue(verb, form string, names []string) Wait {
	names = slices.Clone(names)
	for i, name := range names {
		names[i] = strings.Clone(name) // a name outlives the call, and may alias a reused buffer
	}
	if s.feeds != nil {
		if local, broadcast := splitKeyspace(form, names); len(local) > 0 {
			return func(ctx context.Context) error { return s.feeds.ask(ctx, verb, form, local, broadcast) }
		}
	}
	s.mu.Lock()
	if verb == "subscribe" && form == "s" && !s.oneSlotLocked(names) {
		s.mu.Unlock()
		return func(context.Context) error { return failure.NotSent(nil, ErrChannelSlots) }
	}
	rs := s.enqueueLocked(verb, form, names)
	s.unlock()
	return func(ctx context.Context) error {
		err := s.await(ctx, rs)
		if err != nil {
			s.withdraw(rs)
		}
		return err
	}
}

// Names returns the topics of one form that are subscribed or have a subscribe pending.
func (s *Subscription) Names(form string) (names []string) {
	var topics []topic
	if k := s.feeds; k != nil {
		k.mu.Lock()
		topics = slices.Collect(maps.Keys(k.mu.topics))
		k.mu.Unlock()
	}
	s.mu.Lock()
	topics = slices.AppendSeq(topics, maps.Keys(s.mu.topics))
	s.mu.Unlock()
	for _, t := range topics {
		if t.form == form {
			names = append(names, t.name)
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}

func (s *Subscription) enqueue(verb, form string, names []string) []*request {
	s.mu.Lock()
	defer s.unlock()
	return s.enqueueLocked(verb, form, names)
}

// enqueueLocked returns a request for each name. Calls that subscribe to the same topic share one.
func (s *Subscription) enqueueLocked(verb, form string, names []string) (rs []*request) {
	for _, name := range names {
		t := topic{form, name}
		r := s.mu.topics[t]
		if r == nil || verb != "subscribe" {
			r = s.requestLocked(verb, t)
		}
		r.callers++
		rs = append(rs, r)
	}
	return rs
}

// withdraw unsubscribes from the topics of a failed call, unless another call wants them.
func (s *Subscription) withdraw(rs []*request) {
	s.mu.Lock()
	defer s.unlock()
	for _, r := range rs {
		r.callers--
		if r.callers == 0 && s.mu.topics[r.topic] == r {
			s.requestLocked("unsubscribe", r.topic)
		} else if r.verb == "ping" {
			s.dropIfOfflineLocked(r)
		}
	}
}

// closed returns the sink's error. Once ctx is done it always returns an error, even if the sink
// has not been closed yet.
func (s *Subscription) closed() error {
	if s.ctx.Err() != nil {
		return cmp.Or(s.sink.Err(), fdengine.ErrClosed)
	}
	return s.sink.Err()
}

var errMaxOutage = errors.New("redis: the subscription had no connection for MaxOutage")

// downtime returns how long there has been no connection. If there never was one, it returns the
// maximum duration.
func (s *Subscription) downtime() time.Duration {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.mu.conn != nil {
		return 0
	}
	return time.Since(s.mu.lost)
}

// await waits for the replies to rs. While there is no connection, it gives up after Host.MaxOutage
// if that is positive.
func (s *Subscription) await(ctx context.Context, rs []*request) error {
	var refused, ended error
	var outage <-chan time.Time
	limit := s.host.MaxOutage
	if limit > 0 {
		outage = time.After(limit)
	}
	for i := 0; i < len(rs) && ended == nil; {
		select {
		case <-rs[i].done:
			refused = cmp.Or(refused, rs[i].err)
			i++
		case <-outage:
			if left := limit - s.downtime(); left > 0 {
				outage = time.After(left)
			} else {
				ended = errMaxOutage
			}
		case <-ctx.Done():
			ended = ctx.Err()
		case <-s.done:
			ended = s.sink.Err()
		}
	}
	if refused == nil && ended == nil {
		return s.sink.Err()
	}

	s.mu.Lock()
	defer s.mu.Unlock()
	e := &fdengine.CallError{Fate: carry.NotSent, Cause: ended}
	for _, r := range rs {
		if !r.sentAt.IsZero() || s.mu.conn != nil {
			e.Fate = carry.MaybeExecuted
		}
	}
	switch {
	case ended == nil:
		return refused
	case s.mu.conn == nil, ended == errMaxOutage:
		e.Cause = s.dialing.Load().Explain(e.Cause)
		return failure.Unavailable(e, s.mu.fault)
	}
	return e
}

// ErrChannelSlots is returned if the sharded channels of one Subscription would span several slots.
var ErrChannelSlots = errors.New("redis: the sharded channels of one Subscription are in different slots of the cluster; use one for each slot")

// oneSlotLocked reports whether names and the current sharded channels share a slot.
func (s *Subscription) oneSlotLocked(names []string) bool {
	if s.host.Cluster == nil || len(names) == 0 {
		return true
	}
	slot := cluster.Slot([]byte(names[0]))
	if s.mu.sharded > 0 {
		slot = cluster.Slot([]byte(s.mu.inSlot))
	}
	return !slices.ContainsFunc(names, func(name string) bool { return cluster.Slot([]byte(name)) != slot })
}

func (s *Subscription) requestLocked(verb string, t topic) *request {
	r := &request{verb: t.form + verb, topic: t, done: make(chan struct{})}
	switch verb {
	case "subscribe":
		s.addLocked(r)
	case "unsubscribe":
		if subscribe := s.mu.topics[t]; subscribe != nil {
			s.removeLocked(t)
			s.dropIfOfflineLocked(subscribe)
		}
		s.dropIfOfflineLocked(r)
	}
	s.mu.queue = append(s.mu.queue, r)
	return r
}

// addLocked adds the topic of r, which must be new.
func (s *Subscription) addLocked(r *request) {
	s.mu.topics[r.topic] = r
	if s.mu.first == nil {
		s.mu.first = []byte(r.topic.name)
	}
	if r.topic.form == "s" {
		s.mu.sharded++
		s.mu.inSlot = r.topic.name
	}
}

// removeLocked removes t, which must be a current topic.
func (s *Subscription) removeLocked(t topic) {
	delete(s.mu.topics, t)
	if t.form == "s" {
		s.mu.sharded--
	}
}

// dropIfOfflineLocked completes r, which a new connection would not need, if there is no connection.
func (s *Subscription) dropIfOfflineLocked(r *request) {
	if s.mu.conn == nil && !r.answered {
		r.answer(nil)
		s.mu.obsolete++
	}
}

// unlock releases mu and wakes the subscriber, which then checks the queue.
func (s *Subscription) unlock() {
	conn := s.mu.conn
	if conn == nil && s.mu.obsolete > len(s.mu.queue)/2 { // seldom enough for a constant cost per request
		s.pruneLocked()
	}
	s.mu.Unlock()
	if conn != nil {
		_ = conn.SetReadDeadline(time.Unix(1, 0))
	}
}

// pruneLocked completes and removes the queued requests that a new connection does not need. For
// example, it needs no unsubscribes, because it starts without subscriptions.
func (s *Subscription) pruneLocked() {
	s.mu.obsolete = 0
	s.mu.queue = slices.DeleteFunc(s.mu.queue, func(r *request) bool {
		if r.callers > 0 && !r.answered && (r.verb == "ping" || s.mu.topics[r.topic] == r) {
			return false
		}
		r.answer(nil)
		return true
	})
}
