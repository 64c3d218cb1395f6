package redis

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/proto/resp"
	"github.com/fdengine/fullduplex/redis/internal/failure"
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

// doRead is Do with Options.ReplicaReads, outside a cluster.
func (n *node) doRead(ctx context.Context, cmd fdengine.Command) error {
	if read, ok := cmd.(*Cmd); ok && n.forReplicas(ctx, read) {
		return n.replicas.read(ctx, read)
	}
	return n.engine.Do(ctx, cmd)
}

// doReads is DoBatch with Options.ReplicaReads, outside a cluster.
func (n *node) doReads(ctx context.Context, cmds []*Cmd, errs []error) error {
	if errs == nil {
		errs = make([]error, len(cmds))
	}
	if len(errs) == len(cmds) && n.forReplicas(ctx, cmds...) {
		n.replicas.readBatch(ctx, cmds, errs)
		return fdengine.BatchError(errs...)
	}
	return n.sendBatch(ctx, cmds, errs)
}

// read tries cmd on a replica, and then if necessary on the primary.
func (s *replicaSet) read(ctx context.Context, cmd *Cmd) error {
	r := s.acquire(1)
	if r == nil {
		return s.primary.engine.Do(ctx, cmd)
	}
	timeout, began := cmd.timeout, time.Now()
	defer func() { cmd.timeout = timeout }()
	cmd.timeout = replicaShare(ctx, timeout)
	err := r.node.engine.Do(ctx, s.attempt(cmd))
	if s.settle(ctx, r, cmd, err) {
		return err
	}
	cmd.timeout = remaining(timeout, time.Since(began))
	return afterFallback(ctx, err, s.primary.engine.Do(ctx, cmd))
}

// replicaChunk is how many commands of a batch go to one replica, so that a halted one delays a
// long batch only once.
const replicaChunk = 4096

// readBatch is read for a batch.
func (s *replicaSet) readBatch(ctx context.Context, cmds []*Cmd, errs []error) {
	for len(cmds) > 0 {
		n := min(len(cmds), replicaChunk)
		if r := s.acquire(n); r != nil {
			s.readChunk(ctx, r, cmds[:n], errs[:n])
		} else {
			_ = s.primary.sendBatch(ctx, cmds[:n], errs[:n])
		}
		cmds, errs = cmds[n:], errs[n:]
	}
}

func (s *replicaSet) readChunk(ctx context.Context, r *replica, cmds []*Cmd, errs []error) {
	timeouts, reads, began := make([]time.Duration, len(cmds)), make([]fdengine.Command, len(cmds)), time.Now()
	for i, cmd := range cmds {
		timeouts[i], reads[i] = cmd.timeout, s.attempt(cmd)
	}
	defer func() {
		for i, cmd := range cmds {
			cmd.timeout = timeouts[i]
		}
	}()
	for i, cmd := range cmds { // a loop of its own: a command may be in the batch twice
		cmd.timeout = replicaShare(ctx, timeouts[i])
	}
	_ = r.node.engine.DoBatch(ctx, reads, errs)
	var again []*Cmd
	var indexes []int
	for i, cmd := range cmds {
		if !s.settle(ctx, r, cmd, errs[i]) {
			cmd.timeout = remaining(timeouts[i], time.Since(began))
			again, indexes = append(again, cmd), append(indexes, i)
		}
	}
	outcomes := make([]error, len(again))
	_ = s.primary.sendBatch(ctx, again, outcomes)
	for i, at := range indexes {
		errs[at] = afterFallback(ctx, errs[at], outcomes[i])
	}
}

// replicaShare is how long a read waits for a replica. It leaves half of its time to the primary.
func replicaShare(ctx context.Context, timeout time.Duration) time.Duration {
	share := replicaTimeout
	if timeout > 0 {
		share = min(share, timeout/2)
	}
	if deadline, ok := ctx.Deadline(); ok {
		share = min(share, time.Until(deadline)/2)
	}
	return max(share, 1)
}

// settle accounts for a read on r and reports whether its outcome is final.
func (s *replicaSet) settle(ctx context.Context, r *replica, cmd *Cmd, err error) (final bool) {
	s.primary.leases.Finish(err)
	refused, _ := errors.AsType[*ServerError](err)
	switch {
	case err == Nil: // see shardRead
	case err == nil, refused != nil && refused.Code == "WRONGTYPE":
		s.reads.Add(1)
		return true
	case refused != nil:
		if judge(refused, "").Then == fdengine.RetryHere && refused.Code != "TRYAGAIN" {
			r.usable.Store(false)
		}
	case ctx.Err() != nil, errors.Is(err, fdengine.ErrTooLarge):
		return true
	case errors.Is(err, fdengine.ErrTimeout): // after a lost connection acquire skips it anyway
		r.usable.Store(false)
	}
	cmd.forget()
	s.fallbacks.Add(1)
	return false
}

// afterFallback returns the primary's error, but not as NotSent if the replica may have run the read.
func afterFallback(ctx context.Context, replica, primary error) error {
	if fdengine.FateOf(primary) == fdengine.NotSent && (replica == Nil || fdengine.FateOf(replica) == fdengine.MaybeExecuted) {
		return failure.WithFate(ctx, fdengine.MaybeExecuted, primary)
	}
	return primary
}

// attempt returns what a replica is sent for cmd.
func (s *replicaSet) attempt(cmd *Cmd) fdengine.Command {
	if s.primary.owner != nil {
		return shardRead{replicaRead{cmd}}
	}
	return replicaRead{cmd}
}

// replicaRead is a single attempt: it waits for no reconnect and takes any refusal as its reply.
type replicaRead struct{ *Cmd }

// Spec implements fdengine.Speccer.
func (r replicaRead) Spec() fdengine.Spec { return fdengine.Spec{Timeout: r.timeout, FailFast: true} }

// Verdict implements fdengine.Verdicter.
func (replicaRead) Verdict(frames []byte, _ bool) fdengine.Verdict {
	v := judge(errorOf(frames), "")
	v.Then = fdengine.Deliver
	return v
}

// shardRead is a replicaRead in a cluster.
type shardRead struct{ replicaRead }

// DecodeReply implements fdengine.Command. It returns Nil for a reply that the primary must confirm.
func (r shardRead) DecodeReply(reply fdengine.Reply) error {
	if r.mayLackKey(reply.Frame) {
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
