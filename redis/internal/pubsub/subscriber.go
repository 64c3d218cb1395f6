package pubsub

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"time"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/dialtrace"
	"github.com/fdengine/fullduplex/internal/dialwait"
	"github.com/fdengine/fullduplex/internal/silence"
	"github.com/fdengine/fullduplex/panics"
	"github.com/fdengine/fullduplex/pool"
	"github.com/fdengine/fullduplex/proto/resp"
	"github.com/fdengine/fullduplex/redis/internal/dial"
	"github.com/fdengine/fullduplex/redis/internal/failure"
	"github.com/fdengine/fullduplex/redis/internal/keyspace"
	"github.com/fdengine/fullduplex/redis/internal/lease"
)

// subscriber is the goroutine that dials, writes and reads for a Subscription. Callers queue a
// request and then interrupt its Read with an expired deadline.
type subscriber struct {
	*Subscription
	feed     bool   // the subscription is internal, and receives one shard's keyspace notifications
	gap      Missed // the period of missed messages since the connection was lost
	failures int    // failed connections since the last frame from the server

	established  bool      // the subscription has logged in before
	refusals     int       // refusals since all topics were last restored; see outlasts
	refusedSince time.Time // time of the first of them
	refusedBy    []*Host   // the masters that have refused a dial since the last connection
	next         *Host     // the master to try at once after such a refusal, or nil

	// The remaining fields describe the current connection.
	stream      *dial.Conn
	lastFrame   time.Time // when the last frame arrived
	since       time.Time // ReadTimeout counts from this time: the last frame received or request sent
	arrived     int       // bytes of the next frame that had arrived when ReadTimeout started
	extended    bool      // ReadTimeout was already extended by silence.Grace
	unconfirmed int       // restored subscriptions that the server has not yet confirmed
	early       []Message // messages held back until all subscriptions are restored
	resp3       bool      // the server has sent a push frame, so it speaks RESP3
	login       loginState
}

// reconnect serves one connection after another. It returns nil when ctx is done, or the permanent
// error that ends the subscription.
func (s *subscriber) reconnect() error {
	var reported time.Time // when the outage began or was last reported
	for ; s.ctx.Err() == nil; s.failures++ {
		master := s.master()
		s.next = nil
		err := s.listen(master)
		if pool.IsPermanent(err) {
			inGrace := s.outlasts(err)
			down := s.passOver(master, err)
			if down {
				err = errors.New(err.Error()) // callers must not take it for permanent
			} else if !inGrace {
				return err
			}
		}
		if s.failures == 0 {
			reported = time.Now()
		} else if s.feed && time.Since(reported) >= s.host.Dial.MaxOutage && s.subscribed() && s.ctx.Err() == nil {
			// Report this shard's outage without waiting for its end. Otherwise the other shards'
			// events would make the subscription look healthy.
			reported = time.Now()
			s.sink.Miss(Missed{From: s.gap.From, To: reported, Cause: fmt.Errorf("%w: %w", fdengine.ErrUnavailable, err)})
		}
		s.mu.Lock()
		s.mu.fault = err
		s.mu.Unlock()
		if s.next != nil {
			continue
		}
		if r := s.host.Cluster; r != nil {
			r.Learn(err)
		}
		s.host.Leases.Pause(s.ctx, max(s.failures, s.refusals), nil)
	}
	return nil
}

// subscribed reports whether any topic has been confirmed.
func (s *Subscription) subscribed() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, r := range s.mu.topics {
		if r.answered {
			return true
		}
	}
	return false
}

// master returns the primary to connect to. In a cluster a sharded channel determines it; other
// messages reach every node.
func (s *subscriber) master() *Host {
	if s.host.Cluster == nil {
		return s.host
	}
	if master := cmp.Or(s.channelOwner(), s.next); master != nil {
		return master
	}
	if s.failures > 1 { // try each master in turn: the preferred one may be down without a replacement
		masters := s.host.Cluster.Hosts()
		return masters[s.failures%len(masters)]
	}
	return s.host.Cluster.HostOf(nil)
}

// channelOwner returns the cluster's master for the sharded channels, or nil if there are none.
func (s *subscriber) channelOwner() *Host {
	s.mu.Lock()
	defer s.mu.Unlock()
	for t := range s.mu.topics {
		if t.form == "s" {
			return s.host.Cluster.HostOf([]byte(t.name))
		}
	}
	return nil
}

// dial makes one attempt to get a connection. The first request fails after Host.MaxOutage, and its
// caller then closes the subscription. A dial that is running by then goes on, for a later one.
func (s *subscriber) dial(ctx context.Context, master *Host) (*pool.Conn, func(), error) {
	if end := s.created.Add(s.host.MaxOutage); time.Now().Before(end) {
		conn, unmonitor, err := master.Leases.Monitored(dialwait.Until(ctx, end))
		if err != context.DeadlineExceeded {
			return conn, unmonitor, err
		}
	}
	return master.Leases.Monitored(ctx)
}

// listen dials one connection and serves it until it fails or is closed.
func (s *subscriber) listen(master *Host) (err error) {
	if !master.Leases.Hold() {
		return fdengine.ErrClosed
	}
	defer master.Leases.Release()
	ctx, trace := dialtrace.With(s.ctx)
	s.dialing.Store(trace)
	conn, unmonitor, err := s.dial(ctx, master)
	if err != nil {
		return err
	}
	defer unmonitor()
	abort := func() { _ = conn.Abort() }
	defer context.AfterFunc(s.ctx, abort)()
	// Also abort the connection if the master's shard leaves the cluster, which cancels Alive.
	defer context.AfterFunc(master.Leases.Alive, abort)()
	defer func() {
		if master.Leases.Stale(conn) {
			err = fmt.Errorf("%w: %w", lease.ErrMasterChanged, err)
		}
		s.end(err)
		if s.ctx.Err() != nil {
			err = nil // report a clean close, so that the pool does not kill the connection on the server
		}
		master.Leases.Conns.Remove(conn, err)
	}()
	return panics.Catch("subscription", func() error {
		if s.feed && !master.Leases.Shard.OwnsSlots() {
			// The shard has no slots, so this connection leads to another shard's master.
			return errShardLeft
		}
		stream := s.host.Dial.Wrap(conn)
		if err := s.watchLogin(master, conn, stream); err != nil {
			return err
		}
		defer s.login.close()
		s.resp3 = false
		s.begin(stream)
		err := s.write()
		for err == nil {
			var frame []byte
			var kind resp.Kind
			frame, kind, err = s.stream.Frame()
			if errors.Is(err, os.ErrDeadlineExceeded) {
				err = s.write()
			} else if err == nil {
				s.lastFrame, s.failures = time.Now(), 0
				s.restartTimeout(s.lastFrame)
				s.resp3 = s.resp3 || kind == resp.Push
				err = s.handleFrame(frame, kind)
			}
		}
		return err
	})
}

// begin queues a resubscribe for each confirmed topic on a new connection, ahead of the waiting
// requests.
func (s *subscriber) begin(stream *dial.Conn) {
	s.stream = stream
	s.lastFrame = time.Now()
	s.early = nil
	s.established = true
	s.refusedBy = nil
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
	s.mu.conn = stream.Net
	if s.unconfirmed == 0 {
		s.gap, s.refusals = Missed{}, 0 // without topics nothing was missed
	}
}

// complete runs once all topics are resubscribed. It reports the period of missed messages to the
// sink, and then delivers the messages that were held back meanwhile.
func (s *subscriber) complete() {
	s.gap.To = s.lastFrame
	s.sink.Miss(s.gap)
	s.gap, s.refusals = Missed{}, 0
	for _, m := range s.early {
		s.sink.Put(m)
	}
	s.early = nil
}

// end records that the connection has closed, and starts a gap in the messages.
func (s *subscriber) end(why error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.mu.conn = nil
	s.mu.sent = 0
	s.mu.lost = time.Now()
	s.pruneLocked()
	if s.gap.From.IsZero() {
		s.gap = Missed{From: s.lastFrame, Cause: why}
	}
}

// write sends the queued requests once all earlier ones are answered. It then sets the read
// deadline, whose expiry makes the read loop call write again. It sends a PING after PingEvery of
// silence.
func (s *subscriber) write() error {
	o := s.host.Dial
	every, now := s.host.PingEvery, time.Now()
	wake := dial.Deadline(s.lastFrame, every)
	if due := s.renewLogin(); !due.IsZero() && (wake.IsZero() || due.Before(wake)) {
		wake = due
	}
	// Set the deadline before checking the queue, so that it cannot overwrite the expired deadline
	// with which a later caller interrupts Read.
	if err := s.stream.Net.SetReadDeadline(wake); err != nil {
		return err
	}
	if s.login.takeChange() {
		return s.write()
	}
	var req []byte
	s.mu.Lock()
	if s.mu.sent == 0 {
		if len(s.mu.queue) == 0 && every > 0 && now.Sub(s.lastFrame) >= every {
			s.requestLocked("ping", topic{})
		}
		s.mu.sent = min(len(s.mu.queue), 256) // limit the size of the write, since no reply is read during it
		for _, r := range s.mu.queue[:s.mu.sent] {
			words := []any{strings.ToUpper(r.verb)}
			if r.verb == "auth" {
				words, r.login = append(words, r.login...), nil
			} else if r.verb != "ping" {
				words = append(words, r.topic.name)
			}
			req, _ = resp.AppendCommand(req, words...) // encoding strings cannot fail
			if r.verb == "auth" {
				req, _ = resp.AppendCommand(req, "PING") // see answerLoginLocked
			}
			r.written = true
		}
	}
	waits := s.mu.sent > 0
	s.mu.Unlock()
	if !waits {
		return nil
	}
	if len(req) > 0 {
		now = time.Now() // read the clock again, since renewLogin may have been slow
		s.restartTimeout(now)
		if _, err := s.stream.Write(req, o.WriteTimeout); err != nil {
			return err
		}
	}
	if limit := o.ReadTimeout; limit > 0 && now.Sub(s.since) >= limit && !s.extendTimeout(now, limit) {
		return errors.New("redis: the server did not answer in time")
	}
	return s.stream.Net.SetReadDeadline(dial.Deadline(s.since, o.ReadTimeout))
}

// restartTimeout makes ReadTimeout count from now.
func (s *subscriber) restartTimeout(now time.Time) {
	s.since = now
	s.arrived = len(s.stream.Unread)
	s.extended = false
}

// extendTimeout reports whether to keep waiting although ReadTimeout, which is limit, has expired.
// The reply may be behind a large message, or may have arrived while the process was paused.
func (s *subscriber) extendTimeout(now time.Time, limit time.Duration) bool {
	switch {
	case len(s.stream.Unread)-s.arrived >= silence.Progress:
		s.restartTimeout(now)
	case !s.extended:
		s.since, s.extended = now.Add(silence.Grace(s.stream, now.Sub(s.since)-limit)-limit), true
	}
	return now.Sub(s.since) < limit
}

// handleFrame handles one frame. An error closes the connection.
func (s *subscriber) handleFrame(frame []byte, kind resp.Kind) error {
	p := dial.Elements(frame)
	switch word := string(p[0]); {
	case word == "pmessage" && (s.feed || s.feeds != nil) && keyspace.Is(string(p[2])) != s.feed:
		// Drop the duplicate: another connection of the subscription delivers this message.
	case word == "message", word == "smessage":
		s.deliver(Message{Channel: string(p[1]), Payload: bytes.Clone(p[2])})
	case word == "pmessage":
		s.deliver(Message{Pattern: string(p[1]), Channel: string(p[2]), Payload: bytes.Clone(p[3])})
	case kind == resp.Push && !strings.HasSuffix(word, "subscribe"):
		s.host.Pushed(frame)
	default:
		if err := s.answer(frame, p); err != nil {
			return err
		}
		s.unconfirmed--
		if s.unconfirmed == 0 {
			s.complete()
		}
		return s.write()
	}
	return nil
}

func (s *subscriber) deliver(m Message) {
	switch {
	case m.Payload == nil:
		s.sink.Miss(Missed{Dropped: 1}) // malformed: a published message always has a payload
	case s.unconfirmed > 0:
		s.early = append(s.early, m)
	default:
		s.sink.Put(m)
	}
}

var (
	errMixed        = errors.New("redis: unexpected reply on a pub/sub connection")
	errChannelMoved = errors.New("redis: the slot of a sharded channel has moved to another master")
)

// answer completes the oldest request with the reply frame, whose elements are p. It returns
// an error if the connection must be closed, for example if the reply does not match the request.
func (s *subscriber) answer(frame []byte, p [4][]byte) (err error) {
	refused := failure.Parse(frame)
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.movedLocked(p) {
		return errChannelMoved
	}
	if s.mu.sent == 0 {
		return errMixed
	}
	types := s.host.Dial.Handshake.Types
	verdict, _ := failure.Judge(refused, "")
	if s.host.Cluster != nil && verdict.Then == fdengine.Reroute {
		return types.ServerError(refused) // another master has the channel; reconnect to that one
	}
	r, verb := s.mu.queue[0], string(p[0])
	if r.verb == "auth" && !strings.HasSuffix(verb, "subscribe") {
		s.answerLoginLocked(r, frame, refused)
		return nil
	}
	s.mu.queue, s.mu.sent = s.mu.queue[1:], s.mu.sent-1
	switch {
	case refused != nil && r.answered:
		return dial.Refused(types, r.verb, refused)
	case refused != nil:
		err = types.ServerError(refused)
	case r.verb == "ping" && strings.HasSuffix(verb, "subscribe"), r.verb != "ping" && (verb != r.verb || string(p[1]) != r.topic.name):
		err = errMixed
	}
	if err != nil && !r.answered && s.mu.topics[r.topic] == r {
		delete(s.mu.topics, r.topic)
	}
	r.answer(err)
	if refused != nil && verdict.Conn == fdengine.Keep {
		return nil
	}
	return err
}

// movedLocked reports whether p is an unsolicited sunsubscribe, which means that the slot of a
// sharded channel has moved.
func (s *subscriber) movedLocked(p [4][]byte) bool {
	t := topic{"s", string(p[1])}
	asked := s.mu.sent > 0 && s.mu.queue[0].verb == "sunsubscribe" && s.mu.queue[0].topic == t
	return string(p[0]) == "sunsubscribe" && s.mu.topics[t] != nil && !asked
}
