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

// onPrimary is like WithPrimary, but returns ctx unchanged if the client does not read from
// replicas.
func (c *core) onPrimary(ctx context.Context) context.Context {
	if c.options.ReplicaReads {
		return WithPrimary(ctx)
	}
	return ctx
}

// forReplicas reports whether replicas may serve all of cmds.
func (c *core) forReplicas(ctx context.Context, cmds ...*Cmd) bool {
	return c.options.ReplicaReads && ctx.Value(primaryKey{}) == nil && !slices.ContainsFunc(cmds, func(cmd *Cmd) bool {
		// Falling back to the primary is a retry, so the command must be safe to replay.
		return cmd == nil || cmd.check() != nil || !cmd.entry.Replica || cmd.Class() != fdengine.Replay || c.sharded && cmd.combinesKeys()
	})
}

// doReads implements DoBatch for a single primary with Options.ReplicaReads. The batch goes to the
// replicas only if they may serve all of it.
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
	if cmd.timeout > 0 { // record the start time, which only a command with a timeout needs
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

// replicaChunk is how many commands of a batch go to one replica at a time. A replica that stalls
// is skipped for the later chunks, so it delays a long batch only once.
const replicaChunk = 4096

// readBatch tries cmds on replicas, in chunks, and falls back to the primary where necessary. It
// fills errs.
func (s *replicaSet) readBatch(ctx context.Context, call *retry.Record, cmds []*Cmd, errs []error) {
	call.Accepted = nil // any read may yet be sent to another server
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

// replicaCall holds a group of reads that are sent to one replica. If the replica is slow, the
// reads are hedged: copies go to the primary as well, and the first answer is used.
type replicaCall struct {
	hedge.Call
	ctx        context.Context
	call       retry.Record
	set        *replicaSet
	replica    *replica
	cmds       []*Cmd
	reads      []replicaRead      // one wrapper for each of cmds
	sent       []fdengine.Command // pointers to the elements of the reads field, for the engine
	errs       []error
	records    []retry.Record // retry state of each read that falls back to the primary, indexed like cmds
	submission retry.Context

	sentAt    time.Time
	answered  atomic.Int32       // how many reads the replica has replied to
	interrupt context.CancelFunc // cancels the wait for a batch; nil for a single read
	served    bool               // the replica's replies need no fallback; set before hedge.Timer.Stop

	// These fields hold the reads that are sent to the primary. The goroutine of hedgeOnPrimary
	// owns them until it returns.
	copies   []*Cmd // copies of the cmds that the replica has not answered; askPrimary reuses the slice
	outcomes []error
	history  []retry.Record // the retry state of each command in the copies field; used by askPrimary
}

var replicaCalls = sync.Pool{New: func() any {
	c := new(replicaCall)
	c.Start = c.hedgeOnPrimary
	return c
}}

func newReplicaCall(ctx context.Context, call *retry.Record, s *replicaSet, r *replica) *replicaCall {
	c := replicaCalls.Get().(*replicaCall)
	c.ctx = ctx
	c.set = s
	c.replica = r
	c.call = *call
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

// run sends the reads to the replica, falls back to the primary where necessary, and returns the
// outcome of each read.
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
		if refused, ok := err.(*ServerError); ok && refused.Code != "TRYAGAIN" && verdictOf(refused, "").Then == fdengine.RetryHere {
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

// fallsBack reports whether read i, which the replica has not served, should be sent to the
// primary. If not, c.errs[i] is the read's final outcome.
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
	r.Budget = max(r.Budget, 1) // allow the fallback to the primary even if the read's retry budget is zero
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

// isFinal reports whether a replica's result can be returned without asking the primary.
func isFinal(err error) bool {
	refused, ok := err.(*ServerError)
	return err == nil || ok && refused.Code == "WRONGTYPE"
}

// askReplica sends the reads to the replica and fills c.errs. If the replica was slow and copies of
// the reads went to the primary, it also waits for their outcomes.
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
	// This context does not mark the reads as having passed Engine.Gate, so the Gate checks both
	// this send and any fallback to the primary.
	ctx = &c.submission
	c.set.hedges.Watch(&c.Call, c.sentAt.Add(c.hedgeDelay(c.sentAt)))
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

// hedgeDelay returns how long a read waits for the replica before it also tries the primary, or the
// reverse. That is half of the call's remaining time, and at most replicaTimeout.
func (c *replicaCall) hedgeDelay(now time.Time) time.Duration {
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

// hedgeOnPrimary is the hedged attempt: it sends copies of the unanswered reads to the primary while
// the caller still waits for the replica. Once the primary has answered, it cancels that wait.
func (c *replicaCall) hedgeOnPrimary(a *hedge.Attempt) {
	engine := c.replica.node.engine
	// With a short deadline, the primary is tried early, even if the replica is healthy. So mark
	// the replica unusable only if its oldest pending command has waited nearly replicaTimeout.
	if engine.Stats().OldestAge >= replicaTimeout*9/10 {
		c.replica.usable.Store(false)
	}
	for _, cmd := range c.cmds[c.answered.Load():] {
		one := &Cmd{args: cmd.args, entry: cmd.entry, lookedUp: true, part: cmd.part}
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
		pause = replicaTimeout - time.Since(c.sentAt) // the primary did not answer, so wait for the replica until replicaTimeout
	}
	// Cancel the replica's read repeatedly, because Withdraw has no effect until the read is
	// queued.
	for ; ; pause = 5 * time.Millisecond {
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

// adopt gives read i the outcome of its copy, which was sent to the primary.
func (c *replicaCall) adopt(i int, copied *Cmd, err error) {
	if cmd := c.cmds[i]; copied.replied() && fdengine.FateOf(err) == fdengine.Answered {
		err = cmd.DecodeReply(fdengine.Reply{Frame: copied.reply, Sends: 1})
	} else {
		cmd.clearReply()
	}
	r := c.call.For(fdengine.Spec{})
	r.Discarded = c.errs[i] == Nil || fdengine.FateOf(c.errs[i]) == fdengine.MaybeExecuted
	c.errs[i] = r.Conclude(err)
}

// askPrimary sends the reads at the given indexes to the primary, and returns their outcomes.
func (c *replicaCall) askPrimary(ctx context.Context, call *retry.Record, indexes []int) []error {
	c.copies, c.history = c.copies[:0], c.history[:0]
	for _, i := range indexes {
		c.cmds[i].clearReply()
		c.copies, c.history = append(c.copies, c.cmds[i]), append(c.history, c.records[i])
	}
	c.outcomes = slices.Grow(c.outcomes[:0], len(indexes))[:len(indexes)]
	primary := c.set.primary
	_ = primary.sendBatch(ctx, call, primary.owner, c.copies, c.history, c.outcomes)
	return c.outcomes
}

// confirmBriefly sends reads to the primary, because the replica's replies to some of them were
// empty, which may mean that the key has migrated. It uses a short timeout, because the primary may
// have died since the last health check. If the primary does not answer, the empty replies are
// accepted, unless a slot may be migrating. It returns the indexes of the reads that still need the
// primary.
func (c *replicaCall) confirmBriefly(indexes []int) (rest []int) {
	ctx, cancel := context.WithTimeout(c.ctx, c.hedgeDelay(time.Now()))
	defer cancel()
	brief := c.call
	brief.GaveUp = true
	trusted := sync.OnceValue(func() bool {
		ctx, cancel := context.WithTimeout(c.ctx, c.hedgeDelay(time.Now()))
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

// replicaRead wraps a read for a single attempt on a replica. It does not wait for a reconnect, and
// no error reply is retried.
type replicaRead struct {
	*Cmd
	of *replicaCall
	// The replica's reply, if it suggests a missing key. It is kept only with ReplicaMaxStale, for
	// use if the primary does not answer.
	empty []byte
}

// Spec implements fdengine.Speccer.
func (r *replicaRead) Spec() fdengine.Spec {
	return fdengine.Spec{Timeout: r.timeout, FailFast: true}
}

// Verdict implements fdengine.Verdicter.
func (*replicaRead) Verdict(frames []byte, _ bool) fdengine.Verdict {
	v := verdictOf(errorOf(frames), "")
	v.Then = fdengine.Deliver
	return v
}

// DecodeReply implements fdengine.Command. In a cluster it returns Nil for a reply that suggests a
// missing key, which the primary must confirm.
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

// mayLackKey reports whether frame could be the reply for a missing key. A Redis replica does not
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

// combinesKeys reports whether c combines several keys into one result, so that its reply does not
// show whether one of them is missing.
func (c *Cmd) combinesKeys() bool {
	switch c.entry.Word {
	case "MGET", "EXISTS":
		return false
	case "SORT_RO": // its BY and GET patterns can read other keys
		return true
	}
	n := 0
	for range c.Keys() {
		n++
	}
	return n > 1
}
