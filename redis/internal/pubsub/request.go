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
	topic      topic
	callers    int           // number of calls that wait for the reply or have received it
	written    bool          // the request was written on some connection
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
	names = slices.Clone(names)
	for i, name := range names {
		names[i] = strings.Clone(name) // a name outlives the call, and may alias a reused buffer
	}
	if s.feeds != nil {
		if local, broadcast := splitKeyspace(form, names); len(local) > 0 {
			return s.feeds.ask(ctx, verb, form, local, broadcast)
		}
	}
	s.mu.Lock()
	if verb == "subscribe" && form == "s" && !s.oneSlotLocked(names) {
		s.mu.Unlock()
		return failure.NotSent(nil, ErrChannelSlots)
	}
	rs := s.enqueueLocked(verb, form, names)
	s.unlock()
	err := s.await(ctx, rs)
	if err != nil {
		s.withdraw(rs)
	}
	return err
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
		if r.written || s.mu.conn != nil {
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
	for t := range s.mu.topics {
		if t.form == "s" {
			names = append(slices.Clip(names), t.name)
		}
	}
	return !slices.ContainsFunc(names, func(name string) bool { return cluster.Slot([]byte(name)) != slot })
}

func (s *Subscription) requestLocked(verb string, t topic) *request {
	r := &request{verb: t.form + verb, topic: t, done: make(chan struct{})}
	switch verb {
	case "subscribe":
		s.mu.topics[t] = r
	case "unsubscribe":
		delete(s.mu.topics, t)
	}
	s.mu.queue = append(s.mu.queue, r)
	return r
}

// unlock releases mu and wakes the subscriber, which then checks the queue.
func (s *Subscription) unlock() {
	conn := s.mu.conn
	if conn == nil {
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
	s.mu.queue = slices.DeleteFunc(s.mu.queue, func(r *request) bool {
		if r.callers > 0 && !r.answered && (r.verb == "ping" || s.mu.topics[r.topic] == r) {
			return false
		}
		r.answer(nil)
		return true
	})
}
