package redis

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/panics"
	"github.com/fdengine/fullduplex/pool"
	"github.com/fdengine/fullduplex/proto/resp"
	"github.com/fdengine/fullduplex/redis/internal/keyspace"
)

// subscriber is the goroutine of a Subscription that dials, writes and reads. Callers put requests
// into the queue, and end its Read with a deadline that has passed.
type subscriber struct {
	*Subscription
	feed     bool   // it is one of keyspaceFeeds
	gap      Missed // since the connection was lost
	failures int    // to connect, since the server was heard

	// Of the connection.
	stream      *respConn
	heard       time.Time // the server, last
	since       time.Time // when the server was heard or asked last
	unconfirmed int       // subscriptions that the server has not confirmed again
	early       []Message // that came meanwhile
}

// run keeps a connection until the subscription ends.
func (s *subscriber) run() {
	defer func() {
		s.cancel()
		s.once.Do(func() { close(s.out) })
		for range s.out { //nolint:revive // until its goroutine has ended
		}
		s.box.end(fdengine.ErrClosed) // unless it has ended for another reason
		if s.feeds != nil {
			s.feeds.wait()
		}
		close(s.done)
		s.client.leases.users.Done()
	}()
	context.AfterFunc(s.ctx, func() { s.box.end(fdengine.ErrClosed) }) // run may wait for room there
	if err := s.reconnect(); err != nil {
		s.box.end(err)
	}
}

// reconnect serves one connection after another until ctx ends, or returns a permanent error.
func (s *subscriber) reconnect() error {
	var reported time.Time // the start of the outage, or its last report
	for ; s.ctx.Err() == nil; s.failures++ {
		err := s.listen()
		if pool.IsPermanent(err) {
			return err
		}
		if s.failures == 0 {
			reported = time.Now()
		} else if s.feed && time.Since(reported) >= s.client.options.outage() && s.subscribed() && s.ctx.Err() == nil {
			reported = time.Now() // the events of the other shards would hide this outage
			s.box.miss(Missed{From: s.gap.From, To: reported, Cause: fmt.Errorf("%w: %w", fdengine.ErrUnavailable, err)})
		}
		s.mu.Lock()
		s.mu.fault = err
		s.mu.Unlock()
		if r := s.client.router; r != nil {
			r.learn(err)
		}
		s.client.leases.pause(s.ctx, s.failures, nil)
	}
	return nil
}

// subscribed reports whether any topic has been confirmed.
func (s *subscriber) subscribed() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, r := range s.mu.topics {
		if r.answered {
			return true
		}
	}
	return false
}

// master is the client whose server publishes what is subscribed to: in a cluster a sharded channel has
// one, any other is heard everywhere.
func (s *subscriber) master() *Client {
	if s.client.router == nil {
		return s.client
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for t := range s.mu.topics {
		if t.form == "s" {
			return s.client.router.at([]byte(t.name))
		}
	}
	if s.failures > 1 { // the preferred master may be down without a replacement
		masters := s.client.Masters()
		return masters[s.failures%len(masters)]
	}
	return s.client.router.any()
}

// listen serves one connection until it ends.
func (s *subscriber) listen() (err error) {
	master := s.master()
	if !master.leases.enter(func() { master.leases.users.Add(1) }) {
		return fdengine.ErrClosed
	}
	defer master.leases.users.Done()
	conn, unmonitor, err := master.leases.monitor.lease(s.ctx)
	if err != nil {
		return err
	}
	defer unmonitor()
	abort := func() { _ = conn.Abort() }
	defer context.AfterFunc(s.ctx, abort)()
	defer context.AfterFunc(master.leases.alive, abort)() // its shard may leave the cluster
	defer func() {
		if master.leases.monitor.stale(conn) {
			err = fmt.Errorf("%w: %w", ErrMasterChanged, err)
		}
		s.end(err)
		if s.ctx.Err() != nil {
			err = nil // nothing is left to be fenced
		}
		master.leases.pool.Remove(conn, err)
	}()
	return panics.Catch("subscription", func() error {
		if s.feed && !slices.Contains(master.pool.router.shards.Load().clients, master) {
			return errShardLeft // its client dials another shard's master now
		}
		s.begin(s.client.options.stream(conn))
		err := s.write()
		for err == nil {
			var frame []byte
			var kind resp.Kind
			frame, kind, err = s.stream.frame()
			if errors.Is(err, os.ErrDeadlineExceeded) {
				err = s.write()
			} else if err == nil {
				s.heard, s.failures = time.Now(), 0
				s.since = s.heard
				err = s.take(frame, kind)
			}
		}
		return err
	})
}

// begin asks for what was subscribed to on the connection before, ahead of what waits.
func (s *subscriber) begin(stream *respConn) {
	s.stream, s.heard, s.early = stream, time.Now(), nil
	s.mu.Lock()
	defer s.mu.Unlock()
	var again []*request
	for _, r := range s.mu.topics {
		if r.answered {
			again = append(again, r)
		}
	}
	s.unconfirmed = len(again)
	s.mu.queue = append(again, s.mu.queue...)
	s.mu.conn = stream.conn
	if s.unconfirmed == 0 {
		s.gap = Missed{} // nobody was to hear anything
	}
}

// complete tells the gap, and then what came while it ended.
func (s *subscriber) complete() {
	s.gap.To = s.heard
	s.box.miss(s.gap)
	s.gap = Missed{}
	for _, m := range s.early {
		s.box.put(m)
	}
	s.early = nil
}

// end forgets the connection, and notes since when nothing was heard.
func (s *subscriber) end(why error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.mu.conn, s.mu.sent, s.mu.lost = nil, 0, time.Now()
	s.pruneLocked()
	if s.gap.From.IsZero() {
		s.gap = Missed{From: s.heard, Cause: why}
	}
}

// write writes what is asked, when all before that is answered, and sets the deadline at which it
// is called again. A server that was not heard for Engine.PingEvery is asked for a sign of life.
func (s *subscriber) write() error {
	o := &s.client.options
	every, now := cmp.Or(o.Engine.PingEvery, 30*time.Second), time.Now()
	// The deadline is set before the look at the queue: who asks later ends the Read with another.
	if err := s.stream.conn.SetReadDeadline(deadline(s.heard, every)); err != nil {
		return err
	}
	var req []byte
	s.mu.Lock()
	if s.mu.sent == 0 {
		if len(s.mu.queue) == 0 && every > 0 && now.Sub(s.heard) >= every {
			s.requestLocked("ping", topic{})
		}
		s.mu.sent = min(len(s.mu.queue), 256) // nobody reads the answers meanwhile
		for _, r := range s.mu.queue[:s.mu.sent] {
			cmd := Build(strings.ToUpper(r.verb))
			if r.verb != "ping" {
				cmd.Arg(r.topic.name)
			}
			req = cmd.args.AppendTo(req)
			r.written = true
		}
	}
	waits := s.mu.sent > 0
	s.mu.Unlock()
	if !waits {
		return nil
	}
	if len(req) > 0 {
		s.since = now
		if _, err := s.stream.write(req, o.writeTimeout()); err != nil {
			return err
		}
	}
	if limit := o.readTimeout(); limit > 0 && now.Sub(s.since) >= limit {
		return errors.New("redis: the server did not answer in time")
	}
	return s.stream.conn.SetReadDeadline(deadline(s.since, o.readTimeout()))
}

// take deals with a frame. An error ends the connection.
func (s *subscriber) take(frame []byte, kind resp.Kind) error {
	p := parts(frame)
	switch word := string(p[0]); {
	case word == "pmessage" && (s.feed || s.feeds != nil) && keyspace.Is(string(p[2])) != s.feed:
		// Another connection of the subscription delivers it.
	case word == "message", word == "smessage":
		s.deliver(Message{Channel: string(p[1]), Payload: bytes.Clone(p[2])})
	case word == "pmessage":
		s.deliver(Message{Pattern: string(p[1]), Channel: string(p[2]), Payload: bytes.Clone(p[3])})
	case kind == resp.Push && !strings.HasSuffix(word, "subscribe"):
		s.client.pushed(frame)
	default:
		if err := s.answer(p, errorOf(frame)); err != nil {
			return err
		}
		if s.unconfirmed--; s.unconfirmed == 0 {
			s.complete()
		}
		return s.write()
	}
	return nil
}

// parts are the first elements of an array or push, as text.
func parts(frame []byte) (p [4][]byte) {
	r := resp.NewReader(frame)
	n, err := r.Array()
	for i := 0; i < min(n, len(p)) && err == nil; i++ {
		p[i], err = r.Bytes()
	}
	return p
}

func (s *subscriber) deliver(m Message) {
	switch {
	case m.Payload == nil:
		s.box.miss(Missed{Dropped: 1}) // a message without text is none that a server publishes
	case s.unconfirmed > 0:
		s.early = append(s.early, m)
	default:
		s.box.put(m)
	}
}

var (
	errMixed        = errors.New("redis: unexpected reply on a pub/sub connection")
	errChannelMoved = errors.New("redis: the slot of a sharded channel has moved to another master")
)

// answer gives the oldest request its answer: p, or the error that it is. It returns the error that
// ends the connection. An answer to something else means that the subscriptions are not what we think.
func (s *subscriber) answer(p [4][]byte, refused *ServerError) (err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.movedLocked(p) {
		return errChannelMoved
	}
	if s.mu.sent == 0 {
		return errMixed
	}
	if s.client.router != nil && judge(refused, "").Then == fdengine.Reroute {
		return refused // another master has the channel: the next connection leads there
	}
	r := s.mu.queue[0]
	s.mu.queue, s.mu.sent = s.mu.queue[1:], s.mu.sent-1
	switch verb := string(p[0]); {
	case refused != nil && r.answered:
		return fatal(r.verb, refused)
	case refused != nil:
		err = refused
	case r.verb == "ping" && strings.HasSuffix(verb, "subscribe"), r.verb != "ping" && (verb != r.verb || string(p[1]) != r.topic.name):
		err = errMixed
	}
	if err != nil && !r.answered && s.mu.topics[r.topic] == r {
		delete(s.mu.topics, r.topic)
	}
	r.answer(err)
	if refused != nil && judge(refused, "").Conn == fdengine.Keep {
		return nil
	}
	return err
}

// movedLocked says whether p is the end of a subscription that nobody has asked for: so a server says that
// it does not serve a sharded channel any more.
func (s *subscriber) movedLocked(p [4][]byte) bool {
	t := topic{"s", string(p[1])}
	asked := s.mu.sent > 0 && s.mu.queue[0].verb == "sunsubscribe" && s.mu.queue[0].topic == t
	return string(p[0]) == "sunsubscribe" && s.mu.topics[t] != nil && !asked
}
