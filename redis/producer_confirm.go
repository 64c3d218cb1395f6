package redis

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/pool"
	"github.com/fdengine/fullduplex/proto/resp"
	"github.com/fdengine/fullduplex/redis/internal/groupwait"
	"github.com/fdengine/fullduplex/redis/internal/lane"
)

// confirmer sends the confirmed batches of one primary, on a connection of their own because WAIT
// blocks it. There is one for each kind of confirmation, so that a producer that lacks replicas delays
// only its equals. It is the Leaser and Rerouter of its engine.
type confirmer struct {
	*pool.Pool // of dedicated connections
	node       *node
	options    WaitOptions
	engine     *fdengine.Engine
	group      *groupwait.Group

	judged *batchCmd // the batch whose reply is being judged; owned by the engine's reader

	mu struct {
		sync.Mutex
		conn *pool.Conn // in use by the engine, or nil
	}
}

// confirmer returns the confirmer of n for o, or nil if n is closed. It does not block.
func (n *node) confirmer(o WaitOptions) *confirmer {
	set, l := n.producers, n.leases
	set.mu.Lock()
	defer set.mu.Unlock()
	if c := set.mu.confirmers[o]; c != nil {
		return c
	}
	if !l.Hold() {
		return nil
	}
	c := &confirmer{Pool: l.Conns, node: n, options: o}
	c.group = groupwait.NewGroup(c.sendWait)
	var err error
	if c.engine, err = fdengine.New(c.engineOptions()); err != nil {
		panic(err) // New has validated them
	}
	go func() {
		defer l.Release()
		<-l.Open.Done()
		_ = c.engine.Close()
		<-c.engine.Done()
	}()
	if set.mu.confirmers == nil {
		set.mu.confirmers = map[WaitOptions]*confirmer{}
	}
	set.mu.confirmers[o] = c
	return c
}

func (n *node) confirmers() []*confirmer {
	n.producers.mu.Lock()
	defer n.producers.mu.Unlock()
	return slices.Collect(maps.Values(n.producers.mu.confirmers))
}

func (c *confirmer) engineOptions() fdengine.Options {
	n := c.node
	o := n.options.engine(c)
	o.Protocol, o.OnPush, o.IdleRelease = c.protocol, n.pushed, 30*time.Second
	o.Gate, o.Observer, o.OnReply, o.Rerouter = nil, nil, nil, nil // the user's are for the shared connection
	if n.cache != nil {
		o.OnReply = n.cache.Written
	}
	if n.owner != nil {
		o.Rerouter = c
	}
	if limit := n.options.readTimeout(); limit > 0 {
		o.ReadTimeout = max(limit+n.options.longestWait(), limit) // the sum may overflow
	}
	return o
}

// longestWait is how long a producer's WAIT may block its connection.
func (o Options) longestWait() time.Duration {
	if limit := o.readTimeout(); limit > 0 {
		return min(limit, time.Minute)
	}
	return 5 * time.Second
}

// Lease implements pool.Leaser.
func (c *confirmer) Lease(ctx context.Context) (*pool.Conn, error) {
	conn, err := c.node.leases.DialOnce(ctx)
	c.use(conn)
	return conn, err
}

// Put implements pool.Leaser.
func (c *confirmer) Put(conn *pool.Conn) {
	c.use(nil)
	c.Pool.Put(conn)
}

// Remove implements pool.Leaser.
func (c *confirmer) Remove(conn *pool.Conn, why error) {
	c.use(nil)
	c.Pool.Remove(conn, why)
}

// use records a change of connection. A WAIT on the next one says nothing about earlier batches.
func (c *confirmer) use(conn *pool.Conn) {
	c.group.Reset()
	c.mu.Lock()
	defer c.mu.Unlock()
	c.mu.conn = conn
}

func (c *confirmer) protocol() fdengine.Protocol {
	c.mu.Lock()
	conn := c.mu.conn
	c.mu.Unlock()
	p := c.node.newProtocol(conn.Addr(), conn)
	p.follows = c.node.owner == nil
	return p
}

// Reroute implements fdengine.Rerouter. The batch is then confirmed where it runs.
func (c *confirmer) Reroute(h fdengine.Hint) *fdengine.Engine {
	n := c.node.owner.redirect(h)
	if n == nil {
		return nil
	}
	to := n.confirmer(c.options)
	if to == nil {
		return nil
	}
	c.judged.confirmer.Store(to)
	return to.engine
}

// overdue reports whether a reply is later than a WAIT can explain.
func (c *confirmer) overdue() bool { return c.engine.Stats().OldestAge > c.group.Timeout()+maxSilence }

// leaveFormerPrimary cuts the connection if the role has moved away from its server. Nothing is gained by
// waiting for its replies, because every batch can be resent.
func (c *confirmer) leaveFormerPrimary(primary string) {
	c.mu.Lock() // keeps the connection from going back to the pool
	defer c.mu.Unlock()
	if conn := c.mu.conn; conn != nil && conn.Addr() != primary && conn.ShouldHandoff() {
		_ = conn.Abort()
	}
}

// do sends a batch in the given turn, and waits for its own reply.
func (c *confirmer) do(ctx context.Context, cmd *batchCmd, turn *groupwait.Turn) error {
	// A batch must not time out in the server's input buffer, which would leave its jobs in doubt.
	cmd.spec.Timeout += turn.Delay
	cmd.confirmer.Store(c)
	done := make(resultChannel, 1)
	if err := c.engine.Submit(ctx, cmd, done); err != nil {
		turn.End(0)
		return err
	}
	turn.End(cmd.wait)
	select {
	case err := <-done:
		return err
	case <-ctx.Done():
	}
	for {
		cmd.confirmer.Load().engine.Withdraw(cmd)
		select {
		case err := <-done:
			return err
		case <-time.After(10 * time.Millisecond): // a redirect was moving it
		}
	}
}

// resultChannel receives the result of one command. It needs a capacity of 1.
type resultChannel chan error

// Complete implements fdengine.Completion.
func (r resultChannel) Complete(_ fdengine.Command, err error) { r <- err }

// sendWait queues a WAIT without blocking. One that has to wait for room still covers its batches.
func (c *confirmer) sendWait(timeout time.Duration) {
	w := &waitCmd{c, c.options.command(max(timeout.Milliseconds(), 1))}
	awaitRoom := func() {
		if c.engine.Submit(context.Background(), w, w) != nil {
			c.group.Ended(false)
		}
	}
	if err := c.engine.TrySubmit(w, w); err != nil && !(errors.Is(err, fdengine.ErrQueueFull) && c.node.leases.Go(awaitRoom)) {
		c.group.Ended(false)
	}
}

// waitCmd is the WAIT or WAITAOF that ends a round of batches.
type waitCmd struct {
	confirmer *confirmer
	request   *Cmd
}

// Spec implements fdengine.Speccer. In an outage the batches wait in the engine, under their own
// limits, and not for this command.
func (w *waitCmd) Spec() fdengine.Spec { return fdengine.Spec{FailFast: true} }

// AppendRequest implements fdengine.Command.
func (w *waitCmd) AppendRequest(dst []byte) ([]byte, error) { return w.request.appendTo(dst), nil }

// Verdict implements fdengine.Verdicter. No error is retried, not even that of a demotion.
func (w *waitCmd) Verdict([]byte, bool) (v fdengine.Verdict) { return v }

// DecodeReply implements fdengine.Command.
func (w *waitCmd) DecodeReply(reply fdengine.Reply) error {
	o, r := w.confirmer.options, resp.NewReader(reply.Frame)
	acks, err := readAcks(&r)
	switch e := errorOf(reply.Frame); {
	case e != nil:
		err = refusedBy(w.request.Name(), e)
	case err == nil && acks.Replicas < o.Replicas:
		err = fmt.Errorf("a replica is missing or lagging: %d of %d replicas acknowledged the last batch", acks.Replicas, o.Replicas)
	case err == nil:
		err = o.check(acks)
	}
	w.confirmer.group.Answered(err)
	return nil
}

// Complete implements fdengine.Completion.
func (w *waitCmd) Complete(_ fdengine.Command, err error) { w.confirmer.group.Ended(err == nil) }

// turn is a batch's place in the next round of a confirmer. The zero value is none.
type turn struct {
	groupwait.Turn
	confirmer *confirmer
}

// takeTurn waits until a confirmed batch can be sent. It returns no turn if batches need none, or if the
// primary's node is closed.
func (s *sender) takeTurn(ctx context.Context, deadline time.Time) (t turn, err error) {
	if o := s.options.confirmation(); o != (WaitOptions{}) {
		t.confirmer = s.client.backend.primaryOf(s.key).confirmer(o)
	}
	if t.confirmer != nil {
		t.Turn, err = t.confirmer.group.Join(ctx, deadline)
	}
	return t, err
}

// waitTime returns the timeout of WAIT after the given number of attempts. It starts short, so that a
// failure is noticed soon. It grows because each resend is a new write, which a lagging replica must
// catch up with.
func (s *sender) waitTime(attempts int) time.Duration {
	first := time.Second
	if s.options.LocalFsync || s.options.ReplicaFsync {
		first *= 2 // with appendfsync everysec, the next fsync can end more than a second later
	}
	first = max(min(first, s.options.Timeout/4), time.Millisecond)
	return min(first<<min(attempts, 20), s.client.options.longestWait())
}

// unconfirmed changes the outcome Applied of a batch whose confirmation has failed with err.
func (a *laneOutcome) unconfirmed(err error) {
	a.Outcome, a.cause = lane.Short, err
	if e, ok := errors.AsType[*ServerError](err); ok {
		if forbidden(e) || strings.Contains(e.Message, "appendonly is disabled") || strings.Contains(e.Message, "NOPERM") {
			a.Outcome = lane.Unconfirmable
		}
	}
}
