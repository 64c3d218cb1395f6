package pubsub

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"time"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/dialctx"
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
	feed       bool   // the subscription is internal, and receives one shard's keyspace notifications
	gap        Missed // the period of missed messages since the connection was lost
	failures   int    // failed connections since one had all its topics confirmed
	unrestored int    // those of them that had passed the handshake
	logged     bool   // the cause of those failures was logged

	established  bool      // the subscription has logged in before
	refusals     int       // refusals since all topics were last restored; see outlasts
	refusedSince time.Time // time of the first of them
	refusedBy    []*Host   // the masters that have refused a dial since the last connection
	next         *Host     // the master to try at once after such a refusal, or nil

	// The remaining fields describe the current connection.
	stream      *dial.Conn
	reader      *dial.Reader
	lastSent    time.Time // when the last request was written
	caughtUp    time.Time // when the last answered request was written; all earlier messages have arrived
	fullBatch   int       // bytes of the last write if it left requests in the queue, and otherwise 0
	batchBegan  time.Time // when that write began
	awaited     int       // written and unanswered requests, apart from those in the background
	initial     int       // unanswered requests that were queued before the connection opened
	lastFrame   time.Time // when the last frame arrived
	since       time.Time // ReadTimeout counts from this time: the last frame received or request sent
	arrived     int       // bytes of the next frame that had arrived when ReadTimeout started
	extended    bool      // ReadTimeout was already extended by silence.Grace
	unconfirmed int       // restored subscriptions that the server has not yet confirmed
	early       []Message // messages held back until all subscriptions are restored
	batch       []Message // messages of the last read that the sink has not got yet
	resp3       bool      // the server has sent a push frame, so it speaks RESP3
	login       loginState

	channel, pattern lastName
}

// reconnect serves one connection after another. It returns nil when ctx is done, or the permanent
// error that ends the subscription.
func (s *subscriber) reconnect() error {
	var reported time.Time // when the outage began or was last reported
	var master *Host
	leave := s.host.LeaveFirstMaster
	for ; s.ctx.Err() == nil; s.failures++ {
		provisional := s.mayLackSlots()
		master = s.master(master)
		s.next = nil
		err := s.listen(master, provisional)
		if provisional && leave != nil && leave(s.ctx, err) {
			leave = nil // a client leaves its first master only once
			err = errOtherMaster
		}
		if err == errOtherMaster {
			s.failures = -1 // start over
			master = nil
			continue
		}
		if pool.IsPermanent(err) {
			inGrace := s.outlasts(err)
			down := s.passOver(master, err)
			if down {
				err = errors.New(err.Error()) // callers must not take it for permanent
			} else if !inGrace {
				return err
			}
		}
		if s.failures == 0 || errors.As(err, new(restoreError)) {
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

// dial makes one attempt to get a connection. The first request fails after Host.MaxOutage, and its
// caller then closes the subscription. A dial that is running by then goes on, for a later one.
func (s *subscriber) dial(ctx context.Context, master *Host) (*pool.Conn, func(), error) {
	if end := s.created.Add(s.host.MaxOutage); time.Now().Before(end) {
		conn, unmonitor, err := master.Leases.Monitored(dialctx.Until(ctx, end))
		if err != context.DeadlineExceeded {
			return conn, unmonitor, err
		}
	}
	return master.Leases.Monitored(ctx)
}

// listen dials one connection and serves it until it fails or is closed. If master is a provisional
// choice, it returns errOtherMaster if the dial has revealed a better one.
func (s *subscriber) listen(master *Host, provisional bool) (err error) {
	if !master.Leases.Hold() {
		return fdengine.ErrClosed
	}
	defer master.Leases.Release()
	ctx, trace := dialctx.WithTrace(s.ctx)
	s.dialing.Store(trace)
	began := time.Now()
	conn, unmonitor, err := s.dial(ctx, master)
	master.noteDial(ctx, began, err)
	if err != nil {
		return err
	}
	defer unmonitor()
	if provisional && s.master(nil) != master {
		master.Leases.Conns.Remove(conn, nil)
		return errOtherMaster
	}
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
		err := s.serve()
		if s.initial > 0 {
			s.logUnrestored(err)
		}
		return err
	})
}

// serve writes and reads until the connection fails.
func (s *subscriber) serve() error {
	err := s.write()
	for err == nil {
		if err = s.handleBuffered(); err != nil {
			s.flush()
			break
		}
		if err = s.reader.Fill(); errors.Is(err, os.ErrDeadlineExceeded) {
			err = s.write()
		}
	}
	return err
}

// maxWriteDelay is how long a slow sink may keep pings and requests waiting behind buffered messages.
const maxWriteDelay = 10 * time.Millisecond

// handleBuffered handles the frames that have arrived. The time that the sink takes does not count
// toward ReadTimeout.
func (s *subscriber) handleBuffered() error {
	frame, kind, err := s.reader.Next()
	if frame == nil {
		return err
	}
	s.lastFrame = time.Now()
	for checked := s.lastFrame; frame != nil; frame, kind, err = s.reader.Next() {
		s.resp3 = s.resp3 || kind == resp.Push
		answered, err := s.handleFrame(frame, kind)
		if err != nil {
			return err
		}
		if s.initial == 0 {
			s.failures, s.unrestored = 0, 0
			s.logged = false
		}
		allAnswered := answered && s.awaited == 0
		delayed := s.Blocks && time.Since(checked) > maxWriteDelay
		if allAnswered || delayed {
			checked = time.Now()
			s.restartTimeout(checked)
			if err := s.write(); err != nil {
				return err
			}
		}
	}
	s.flush()
	s.restartTimeout(time.Now())
	return err
}

// begin queues a resubscribe for each confirmed topic on a new connection, ahead of the waiting
// requests.
func (s *subscriber) begin(stream *dial.Conn) {
	s.stream, s.reader = stream, dial.NewReader(stream)
	s.lastFrame = time.Now()
	s.lastSent, s.caughtUp = s.lastFrame, s.lastFrame
	s.awaited, s.fullBatch = 0, 0
	s.established = true
	s.refusedBy = nil
	s.mu.Lock()
	defer s.mu.Unlock()
	s.pruneLocked()
	var again []*request
	for _, r := range s.mu.topics {
		if r.answered {
			again = append(again, r)
		}
	}
	s.unconfirmed = len(again)
	s.mu.queue = append(again, s.mu.queue...)
	s.initial = len(s.mu.queue)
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
	s.stream, s.reader = nil, nil
	s.early = nil
	s.mu.conn = nil
	s.mu.sent = 0
	s.mu.lost = time.Now()
	s.pruneLocked()
	if s.gap.From.IsZero() {
		s.gap = Missed{From: s.caughtUp, Cause: why} // the last frame may have waited on the server for long
		if !s.Blocks && s.host.PingEvery <= 0 {      // caughtUp may be days old
			s.gap.From = s.lastFrame
		}
	}
}

// handleFrame handles one frame, and reports whether it was a reply. An error closes the connection.
func (s *subscriber) handleFrame(frame []byte, kind resp.Kind) (answered bool, _ error) {
	p := dial.Elements(frame)
	switch word := p[0]; {
	case string(word) == "message", string(word) == "smessage":
		s.deliver(Message{Channel: s.channel.of(p[1]), Payload: s.reader.Keep(p[2])})
	case string(word) == "pmessage":
		// In a cluster, another connection of the subscription may deliver this message.
		channel, inCluster := s.channel.of(p[2]), s.feed || s.feeds != nil
		if !inCluster || keyspace.Is(channel) == s.feed {
			s.deliver(Message{Pattern: s.pattern.of(p[1]), Channel: channel, Payload: s.reader.Keep(p[3])})
		}
	case kind == resp.Push && !bytes.HasSuffix(word, []byte("subscribe")):
		s.flush()
		s.host.Pushed(s.reader.Keep(frame))
	default:
		s.flush()
		if err := s.answer(frame, p); err != nil {
			return true, err
		}
		s.initial = max(s.initial-1, 0)
		s.unconfirmed--
		if s.unconfirmed == 0 {
			s.complete()
		}
		return true, nil
	}
	return false, nil
}

// lastName converts names to strings, and allocates only if a name differs from the previous one.
type lastName struct{ text string }

func (n *lastName) of(name []byte) string {
	if n.text != string(name) {
		n.text = string(name)
	}
	return n.text
}

func (s *subscriber) deliver(m Message) {
	switch {
	case m.Payload == nil:
		s.flush()
		s.sink.Miss(Missed{Dropped: 1}) // malformed: a published message always has a payload
	case s.unconfirmed > 0:
		s.early = append(s.early, m)
	case s.Blocks: // handleBuffered must get its turn after each wait
		s.sink.Put(m)
	default:
		s.batch = append(s.batch, m)
		if len(s.batch) == maxBatch {
			s.flush()
		}
	}
}

// maxBatch is how many messages are copied before the sink gets them. One by one, a fast receiver
// would sleep and wake for each.
const maxBatch = 32

func (s *subscriber) flush() {
	for _, m := range s.batch {
		s.sink.Put(m)
	}
	clear(s.batch)
	s.batch = s.batch[:0]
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
	s.popLocked()
	switch {
	case refused != nil && r.answered:
		return restoreError{r.topic, dial.Refused(types, r.verb, refused)}
	case refused != nil:
		err = types.ServerError(refused)
	case r.verb == "ping" && strings.HasSuffix(verb, "subscribe"), r.verb != "ping" && (verb != r.verb || string(p[1]) != r.topic.name):
		err = errMixed
	}
	if err != nil && !r.answered && s.mu.topics[r.topic] == r {
		s.removeLocked(r.topic)
	}
	if err != errMixed {
		s.caughtUp = r.sentAt
	}
	r.answer(err)
	if refused != nil && verdict.Conn == fdengine.Keep {
		return nil
	}
	return err
}

// popLocked removes the oldest request, which was written, from the queue.
func (s *subscriber) popLocked() {
	if !s.mu.queue[0].background {
		s.awaited--
	}
	s.mu.queue[0] = nil
	s.mu.queue, s.mu.sent = s.mu.queue[1:], s.mu.sent-1
	if len(s.mu.queue) == 0 {
		s.mu.queue = nil // the array may be large
	}
}

// movedLocked reports whether p is an unsolicited sunsubscribe, which means that the slot of a
// sharded channel has moved.
func (s *subscriber) movedLocked(p [4][]byte) bool {
	t := topic{"s", string(p[1])}
	asked := s.mu.sent > 0 && s.mu.queue[0].verb == "sunsubscribe" && s.mu.queue[0].topic == t
	return string(p[0]) == "sunsubscribe" && s.mu.topics[t] != nil && !asked
}
