package redis

import (
	"bytes"
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/fdengine/fullduplex/carry"
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/proto/resp"
	"github.com/fdengine/fullduplex/redis/internal/hedge"
	"github.com/fdengine/fullduplex/redis/internal/retry"
)

type primaryKey struct{}

// WithPrimary returns a context whose reads go to the primary in spite of Options.ReplicaReads. Use
// it for a read that must see an earlier write.
func WithPrimary(ctx context.Context) context.Context {
	return context.WithValue(ctx, primaryKey{}, true)
}

// onPrimary is WithPrimary, but free for a client without replica reads.
func (c *core) onPrimary(ctx context.Context) context.Context {
	if c.options.ReplicaReads {
		return WithPrimary(ctx)
	}
	return ctx
}

// forReplicas reports whether replicas may serve all of cmds.
func (c *core) forReplicas(ctx context.Context, cmds ...*Cmd) bool {
	return c.options.ReplicaReads && ctx.Value(primaryKey{}) == nil && !slices.ContainsFunc(cmds, func(cmd *Cmd) bool {
		// A fallback is a retry.
		return cmd == nil || cmd.check() != nil || !cmd.entry.Replica || cmd.Class() != fdengine.Replay || c.sharded && cmd.combinesKeys()
	})
}

// doReads is DoBatch with Options.ReplicaReads, outside a cluster.
func (n *node) doReads(ctx context.Context, call *retry.Record, cmds []*Cmd, errs []error) error {
	if !n.forReplicas(ctx, cmds...) {
		return n.sendBatch(ctx, call, n.owner, cmds, nil, errs)
	}
	if errs == nil {
		errs = make([]error, len(cmds))
	}
	n.replicas.readBatch(ctx, call, cmds, errs)
	return fdengine.BatchError(errs...)
}

// read tries cmd on a replica, and then if necessary on the primary.
func (s *replicaSet) read(ctx context.Context, call *retry.Record, cmd *Cmd) error {
	if cmd.timeout > 0 { // nothing else needs the time
		call.Start()
	}
	s.awaitServer(ctx, call, cmd)
	r := s.acquire(1)
	if r == nil {
		return call.Do(ctx, s.primary.engine, cmd)
	}
	c := newReplicaCall(ctx, call, s, r)
	c.cmds = append(c.cmds, cmd)
	err := c.run()[0]
	c.release()
	return err
}

// replicaChunk is how many commands of a batch go to one replica, so that a halted one delays a
// long batch only once.
const replicaChunk = 4096

// readBatch is read for a batch.
func (s *replicaSet) readBatch(ctx context.Context, call *retry.Record, cmds []*Cmd, errs []error) {
	s.awaitServer(ctx, call, cmds...)
	for len(cmds) > 0 {
		n := min(len(cmds), replicaChunk)
		if r := s.acquire(n); r == nil {
			_ = s.primary.sendBatch(ctx, call, s.primary.owner, cmds[:n], nil, errs[:n])
		} else {
			c := newReplicaCall(ctx, call, s, r)
			c.cmds = append(c.cmds, cmds[:n]...)
			copy(errs, c.run())
			call.GaveUp = c.call.GaveUp
			c.release()
		}
		cmds, errs = cmds[n:], errs[n:]
	}
}

// replicaCall is some reads on their way to one replica. If the replica is slow, copies of them go to
// the primary as well, and the first answer counts.
type replicaCall struct {
	hedge.Call
	ctx        context.Context
	call       retry.Record
	set        *replicaSet
	replica    *replica
	cmds       []*Cmd
	reads      []replicaRead      // of cmds
	sent       []fdengine.Command // point to reads
	errs       []error
	records    []retry.Record // of the reads that fall back, by index
	submission retry.Context

	sentAt    time.Time
	answered  atomic.Int32       // how many reads the replica has replied to
	interrupt context.CancelFunc // ends the wait for a batch; nil for one read
	served    bool               // the replica's replies are final; set before hedge.Timer.Stop

	// What the primary is sent. The second attempt owns these until it is done.
	copies   []*Cmd // of the last cmds; askPrimary reuses the memory
	outcomes []error
	history  []retry.Record // of copies, for askPrimary
}

var replicaCalls = sync.Pool{New: func() any {
	c := new(replicaCall)
	c.Start = c.askPrimaryToo
	return c
}}

func newReplicaCall(ctx context.Context, call *retry.Record, s *replicaSet, r *replica) *replicaCall {
	c := replicaCalls.Get().(*replicaCall)
	c.ctx, c.set, c.replica, c.call = ctx, s, r, *call
	return c
}

func (c *replicaCall) release() {
	clear(c.cmds)
	clear(c.reads)
	clear(c.errs)
	clear(c.copies)
	clear(c.outcomes)
	*c = replicaCall{
		Call: hedge.Call{Start: c.Start}, cmds: c.cmds[:0], reads: c.reads[:0], sent: c.sent[:0], errs: c.errs[:0],
		copies: c.copies[:0], outcomes: c.outcomes[:0], records: c.records[:0], history: c.history[:0],
	}
	replicaCalls.Put(c)
}

// run returns the outcome of each read.
func (c *replicaCall) run() []error {
	s := c.set
	c.errs = slices.Grow(c.errs, len(c.cmds))[:len(c.cmds)]
	c.askReplica()
	var room [8]int
	again := room[:0]
	for i, err := range c.errs {
		s.primary.leases.Finish(err)
		if isFinal(err) {
			s.reads.Add(1)
			continue
		}
		if refused, ok := err.(*ServerError); ok && refused.Code != "TRYAGAIN" && judge(refused, "").Then == fdengine.RetryHere {
			c.replica.usable.Store(false)
		}
		switch copied := i - len(c.cmds) + len(c.copies); {
		case copied >= 0:
			c.adopt(i, c.copies[copied], c.outcomes[copied])
		case c.fallsBack(i):
			again = append(again, i)
		default:
			continue
		}
		s.fallbacks.Add(1)
	}
	if s.maxStale > 0 && slices.ContainsFunc(again, func(i int) bool { return c.errs[i] == Nil }) {
		again = c.confirmBriefly(again)
	}
	if len(again) > 0 {
		for j, err := range c.askPrimary(c.ctx, &c.call, again) {
			c.errs[again[j]] = err
		}
	}
	return c.errs
}

// fallsBack reports whether read i, which the replica has not served, goes to the primary. Otherwise
// it sets the read's outcome.
func (c *replicaCall) fallsBack(i int) bool {
	o := retry.NotRun(c.errs[i], retry.Again)
	switch err := o.Err; {
	case err == Nil:
		o.Discarded = true
	case isReply(err):
	case c.ctx.Err() != nil, errors.Is(err, fdengine.ErrTimeout), errors.Is(err, fdengine.ErrTooLarge):
		return false
	case fdengine.FateOf(err) == fdengine.MaybeExecuted:
		o.Sent = carry.Whole
	}
	c.records = slices.Grow(c.records, len(c.cmds)-len(c.records))[:len(c.cmds)]
	r := &c.records[i]
	*r = c.call.For(c.cmds[i].Spec())
	r.Budget = max(r.Budget, 1) // the primary is asked even if the read has no retries
	again, err := r.Next(c.ctx, o)
	if !again {
		c.errs[i] = err
	}
	return again
}

func isReply(err error) bool {
	_, ok := err.(*ServerError)
	return ok
}

// isFinal reports whether the primary would have nothing to add to a replica's reply.
func isFinal(err error) bool {
	refused, ok := err.(*ServerError)
	return err == nil || ok && refused.Code == "WRONGTYPE"
}

// askReplica fills errs, and also copies and outcomes if the replica was slow.
func (c *replicaCall) askReplica() {
	c.sentAt = time.Now()
	c.reads = slices.Grow(c.reads, len(c.cmds))[:len(c.cmds)]
	for i, cmd := range c.cmds {
		c.reads[i] = replicaRead{Cmd: cmd, of: c}
		c.sent = append(c.sent, &c.reads[i])
	}
	ctx, engine := c.ctx, c.replica.node.engine
	if len(c.cmds) > 1 {
		ctx, c.interrupt = context.WithCancel(ctx)
		defer c.interrupt()
	}
	c.submission.Context, c.submission.Began = ctx, c.call.Began
	ctx = &c.submission // the call does not count as gated, so that a veto holds for the primary too
	c.set.hedges.Watch(&c.Call, c.sentAt.Add(c.share(c.sentAt)))
	if len(c.cmds) > 1 {
		_ = engine.DoBatch(ctx, c.sent, c.errs)
	} else {
		c.errs[0] = engine.Do(ctx, c.sent[0])
	}
	c.served = !slices.ContainsFunc(c.errs, func(err error) bool { return !isFinal(err) })
	if second := c.set.hedges.Stop(&c.Call); second != nil {
		<-second.Done
	}
}

// share is how long to wait for one server alone. It leaves half of the time to the other.
func (c *replicaCall) share(now time.Time) time.Duration {
	share := replicaTimeout
	for _, cmd := range c.cmds {
		if cmd.timeout > 0 {
			share = min(share, (cmd.timeout-now.Sub(c.call.Began))/2)
		}
	}
	if deadline, ok := c.ctx.Deadline(); ok {
		share = min(share, deadline.Sub(now)/2)
	}
	return share
}

// askPrimaryToo is the second attempt. It runs while the caller still waits for the replica, and ends
// that wait once the primary has answered.
func (c *replicaCall) askPrimaryToo(a *hedge.Attempt) {
	engine := c.replica.node.engine
	// The caller's deadline may have been short, so only the age of the overdue reply counts.
	if engine.Stats().OldestAge >= replicaTimeout*9/10 {
		c.replica.usable.Store(false)
	}
	for _, cmd := range c.cmds[c.answered.Load():] {
		one := &Cmd{args: cmd.args, entry: cmd.entry, looked: true, part: cmd.part}
		one.inheritSettings(cmd)
		c.copies = append(c.copies, one)
	}
	c.outcomes = make([]error, len(c.copies))
	ctx, cancel := context.WithCancel(c.ctx)
	defer cancel()
	finished := make(chan struct{})
	go func() {
		defer close(finished)
		primary := c.set.primary
		_ = primary.sendBatch(ctx, &c.call, primary.owner, c.copies, nil, c.outcomes)
	}()
	select {
	case <-a.Returned:
		if c.served {
			cancel()
		}
		<-finished
		return
	case <-finished:
	}
	var pause time.Duration
	if slices.ContainsFunc(c.outcomes, func(err error) bool { return fdengine.FateOf(err) != fdengine.Answered }) {
		pause = replicaTimeout - time.Since(c.sentAt) // the replica may still do better
	}
	for ; ; pause = 5 * time.Millisecond { // Withdraw misses a read that is not queued yet
		select {
		case <-a.Returned:
			return
		case <-time.After(pause):
		}
		if c.interrupt != nil {
			c.interrupt()
		} else {
			engine.Withdraw(c.sent[0])
		}
	}
}

// adopt gives read i the outcome of its copy.
func (c *replicaCall) adopt(i int, copied *Cmd, err error) {
	if cmd := c.cmds[i]; copied.replied() && fdengine.FateOf(err) == fdengine.Answered {
		err = cmd.DecodeReply(fdengine.Reply{Frame: copied.reply, Sends: 1})
	} else {
		cmd.forget()
	}
	r := c.call.For(fdengine.Spec{})
	r.Discarded = c.errs[i] == Nil || fdengine.FateOf(c.errs[i]) == fdengine.MaybeExecuted
	c.errs[i] = r.Conclude(err)
}

// askPrimary sends the reads at the given indexes to the primary, and returns their outcomes.
func (c *replicaCall) askPrimary(ctx context.Context, call *retry.Record, indexes []int) []error {
	c.copies, c.history = c.copies[:0], c.history[:0]
	for _, i := range indexes {
		c.cmds[i].forget()
		c.copies, c.history = append(c.copies, c.cmds[i]), append(c.history, c.records[i])
	}
	c.outcomes = slices.Grow(c.outcomes[:0], len(indexes))[:len(indexes)]
	primary := c.set.primary
	_ = primary.sendBatch(ctx, call, primary.owner, c.copies, c.history, c.outcomes)
	return c.outcomes
}

// confirmBriefly is askPrimary for a primary that may have died since the last check. If it does not
// answer, the replica's empty replies stand. It returns the indexes that still need the primary.
func (c *replicaCall) confirmBriefly(indexes []int) (rest []int) {
	ctx, cancel := context.WithTimeout(c.ctx, c.share(time.Now()))
	defer cancel()
	brief := c.call
	brief.GaveUp = true
	trusted := sync.OnceValue(func() bool {
		ctx, cancel := context.WithTimeout(c.ctx, c.share(time.Now()))
		defer cancel()
		return c.set.noSlotIsImported(ctx)
	})
	for j, err := range c.askPrimary(ctx, &brief, indexes) {
		switch i := indexes[j]; {
		case isFinal(err):
			c.errs[i] = err
		case c.errs[i] == Nil && fdengine.FateOf(err) != fdengine.Answered && trusted():
			c.errs[i] = c.cmds[i].DecodeReply(fdengine.Reply{Frame: c.reads[i].empty, Sends: 1})
		default:
			rest = append(rest, i)
		}
	}
	return rest
}

// replicaRead is a single attempt: it waits for no reconnect and takes any refusal as its reply.
type replicaRead struct {
	*Cmd
	of    *replicaCall
	empty []byte // the reply that the primary must confirm; kept only with Options.ReplicaMaxStale
}

// Spec implements fdengine.Speccer.
func (r *replicaRead) Spec() fdengine.Spec {
	return fdengine.Spec{Timeout: r.timeout, FailFast: true}
}

// Verdict implements fdengine.Verdicter.
func (*replicaRead) Verdict(frames []byte, _ bool) fdengine.Verdict {
	v := judge(errorOf(frames), "")
	v.Then = fdengine.Deliver
	return v
}

// DecodeReply implements fdengine.Command. In a cluster it returns Nil for a reply that the primary
// must confirm.
func (r *replicaRead) DecodeReply(reply fdengine.Reply) error {
	r.of.answered.Add(1)
	if s := r.of.set; s.primary.owner != nil && !s.trustsEmpty.Load() && r.mayLackKey(reply.Frame) {
		if s.maxStale > 0 {
			r.empty = bytes.Clone(reply.Frame)
		}
		return Nil
	}
	return r.Cmd.DecodeReply(reply)
}

// mayLackKey reports whether the reply could be that for a missing key. A Redis replica does not
// know that a slot is migrating, and reports a moved key as missing where its primary replies ASK.
func (c *Cmd) mayLackKey(frame []byte) bool {
	r := resp.NewReader(frame)
	if c.entry.Word == "EXISTS" {
		n, err := r.Int()
		return err == nil && int(n) < c.args.Count()-1
	}
	n, err := r.Flat()
	if err != nil {
		return c.isEmptyValue(frame)
	}
	empty := 0
	for range n {
		if value, _ := r.Raw(); c.isEmptyValue(value) {
			empty++
		}
	}
	return empty == n || empty > 0 && c.entry.Word == "MGET"
}

func (c *Cmd) isEmptyValue(frame []byte) bool {
	switch string(frame) {
	case "_\r\n", "$-1\r\n", "*-1\r\n", "$0\r\n\r\n", ":0\r\n", ":-2\r\n", "#f\r\n", "+none\r\n":
		return true
	case ":-1\r\n":
		return c.entry.Word == "BITPOS"
	}
	return false
}

// combinesKeys reports whether the reply could hide from mayLackKey that one of several keys is missing.
func (c *Cmd) combinesKeys() bool {
	switch c.entry.Word {
	case "MGET", "EXISTS":
		return false
	case "SORT_RO": // its patterns name further keys
		return true
	}
	n := 0
	for range c.Keys() {
		n++
	}
	return n > 1
}
