package redis

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/fdengine/fullduplex/cluster"
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/proto/resp"
	"github.com/fdengine/fullduplex/redis/internal/failure"
	"github.com/fdengine/fullduplex/redis/internal/retry"
)

// splitCmd is an MGET, DEL, UNLINK or EXISTS from a typed method such as Client.MGet, whose keys
// are in several slots.
type splitCmd struct {
	cmd   *Cmd
	keys  [][]byte
	parts []*splitPart
	maybe bool // an earlier send of some of the keys may have run before they were resent one by one
}

// splitPart is the part of a splitCmd that holds some keys of one slot. Duplicate keys share a slot
// and keep their order, so they are counted as on a single server.
type splitPart struct {
	cmd       Cmd
	positions []int // indexes of its keys in splitCmd.keys
	err       error
}

// needsSplit reports whether the command may be split and has keys in several slots.
func (c *Cmd) needsSplit() bool {
	if !c.split || c.args.Count() < 3 || c.check() != nil {
		return false
	}
	first := cluster.Slot(c.args.At(1))
	for key := range c.Keys() {
		if cluster.Slot(key) != first {
			return true
		}
	}
	return false
}

func splitBySlot(cmd *Cmd) *splitCmd {
	s := &splitCmd{cmd: cmd, keys: make([][]byte, 0, cmd.args.Count()-1)}
	bySlot := map[uint16]*splitPart{}
	for key := range cmd.Keys() {
		slot := cluster.Slot(key)
		if bySlot[slot] == nil {
			bySlot[slot] = s.newPart()
		}
		bySlot[slot].add(key, len(s.keys))
		s.keys = append(s.keys, key)
	}
	return s
}

func (s *splitCmd) newPart() *splitPart {
	p := new(splitPart)
	p.cmd.Arg(s.cmd.entry.Word).inheritSettings(s.cmd)
	s.parts = append(s.parts, p)
	return p
}

func (p *splitPart) add(key []byte, position int) {
	p.positions = append(p.positions, position)
	p.cmd.ArgBytes(key).part = len(p.positions) > 1
}

// divisiblePart wraps the command for several keys of one slot, split off from a multi-slot command
// such as MGET. While that slot migrates, its keys may be on two nodes. The wrapper delivers
// TRYAGAIN instead of waiting for the migration, so that the keys can be resent one by one.
type divisiblePart struct{ *Cmd }

// Verdict implements fdengine.Verdicter.
func (divisiblePart) Verdict(frames []byte, _ bool) fdengine.Verdict {
	e := errorOf(frames)
	if e != nil && e.Code == "TRYAGAIN" {
		return fdengine.Verdict{}
	}
	return verdictOf(e, "")
}

// divideRefused replaces each per-slot part of the command that got TRYAGAIN with one part per key,
// and adds the new parts to b.
func (s *splitCmd) divideRefused(ctx context.Context, b *splitBatch) {
	for _, p := range s.parts {
		if !p.cmd.part || codeOf(p.err) != "TRYAGAIN" {
			continue
		}
		part := b.call.For(p.cmd.Spec())
		part.Maybe = fdengine.FateOf(p.err) == fdengine.MaybeExecuted
		if again, err := part.Next(ctx, retry.NotRun(p.err, retry.Again)); !again {
			p.err = err
			continue
		}
		s.maybe = s.maybe || part.Maybe
		for _, at := range p.positions {
			one := s.newPart()
			one.add(s.keys[at], at)
			b.add(&one.cmd, &one.err)
		}
		p.positions, p.err = nil, nil
	}
}

// finish merges the results of the per-slot commands into the reply that a single server would have
// given, and stores that reply or the error in the original command.
func (s *splitCmd) finish(ctx context.Context) error {
	err := s.failure(ctx)
	if err == nil {
		var frame []byte
		if frame, err = s.merge(); err == nil {
			return s.cmd.DecodeReply(fdengine.Reply{Frame: frame, Sends: 1})
		}
		err = failure.WithFate(ctx, fdengine.Answered, err)
	}
	s.cmd.fail(err)
	return err
}

// failure returns nil if all per-slot parts of the command succeeded. If no part can have run, it
// returns the first part's error. Otherwise it returns an error that matches ErrIncomplete.
func (s *splitCmd) failure(ctx context.Context) error {
	var first error
	confirmed, maybe := 0, s.maybe
	for _, p := range s.parts {
		if p.err == nil {
			confirmed += len(p.positions)
			continue
		}
		first = cmp.Or(first, p.err)
		refusal, rejected := p.err.(*ServerError)
		maybe = maybe || refusal.uncertain() || !rejected && fdengine.FateOf(p.err) != fdengine.NotSent
	}
	if first == nil || confirmed == 0 && !maybe {
		return first
	}
	err := failure.WithFate(ctx, fdengine.MaybeExecuted, first)
	err.Cause = fmt.Errorf("%w: confirmed for %d of %d keys: %w", ErrIncomplete, confirmed, len(s.keys), cmp.Or(err.Cause, err.Class))
	return err
}

var errValueCount = errors.New("redis: the reply to MGET does not have one value for each key")

// merge builds one reply from those of the per-slot commands: the sum of their counts, or for MGET
// their values in key order.
func (s *splitCmd) merge() ([]byte, error) {
	var sum int64
	var frames [][]byte // for MGET: the array header, then one value per key
	if s.cmd.entry.Word == "MGET" {
		frames = make([][]byte, 1+len(s.keys))
		frames[0] = resp.AppendArrayHeader(nil, len(s.keys))
	}
	for _, p := range s.parts {
		if len(p.positions) == 0 {
			continue
		}
		r := resp.NewReader(p.cmd.reply)
		if frames == nil {
			n, err := r.Int()
			sum += n
			if err != nil {
				return nil, err
			}
			continue
		}
		n, err := r.Array()
		if err != nil || n != len(p.positions) {
			return nil, cmp.Or(err, errValueCount)
		}
		for _, at := range p.positions {
			if frames[1+at], err = r.Raw(); err != nil {
				return nil, err
			}
		}
	}
	if frames == nil {
		return fmt.Appendf(nil, ":%d\r\n", sum), nil
	}
	return bytes.Join(frames, nil), nil
}

// splitPipeline is like the pipeline method, but first splits each command whose keys span several
// slots into one part per slot.
func (r *router) splitPipeline(ctx context.Context, call *retry.Record, cmds []*Cmd, errs []error, replicas bool) {
	if !slices.ContainsFunc(cmds, (*Cmd).needsSplit) {
		r.pipeline(ctx, call, cmds, errs, replicas)
		return
	}
	accepted := call.TakeAccepted()
	b := splitBatch{router: r, call: *call, replicas: replicas, divisible: map[uint16]bool{}}
	for i, cmd := range cmds {
		if b.conflicts(cmd) {
			b.flush(ctx)
		}
		if !cmd.needsSplit() {
			b.add(cmd, &errs[i])
			continue
		}
		s := splitBySlot(cmd)
		b.splits, b.results = append(b.splits, s), append(b.results, &errs[i])
		for _, p := range s.parts {
			b.add(&p.cmd, &p.err)
			if p.cmd.part {
				b.divisible[cluster.Slot(s.keys[p.positions[0]])] = cmd.entry.Writes
			}
		}
	}
	if len(b.divisible) == 0 { // no further submission can follow
		b.call.Accepted = accepted
	}
	b.flush(ctx)
	call.GaveUp = b.call.GaveUp
}

// splitBatch collects commands that can be sent together: whole commands, and the per-slot parts of
// those whose keys span several slots.
type splitBatch struct {
	router   *router
	call     retry.Record
	replicas bool // the batch may be sent to replicas
	cmds     []*Cmd
	errs     []*error // where to store the result of each of cmds
	splits   []*splitCmd
	results  []*error // where to store the result of each of splits
	// divisible has an entry for each slot with a multi-key command that may have to be resent key
	// by key. The value is true if that command writes.
	divisible map[uint16]bool
}

func (b *splitBatch) add(cmd *Cmd, err *error) {
	b.cmds, b.errs = append(b.cmds, cmd), append(b.errs, err)
}

// conflicts reports whether the batch must be flushed before cmd is added. A multi-key command in
// the batch may be resent key by key after TRYAGAIN, and cmd would then overtake it. That is a
// conflict if they share a slot and either of them writes.
func (b *splitBatch) conflicts(cmd *Cmd) bool {
	for key := range cmd.Keys() {
		if writes, ok := b.divisible[cluster.Slot(key)]; ok && (writes || cmd.entry.Writes) {
			return true
		}
	}
	return false
}

// flush sends the batch, resends the multi-key commands that got TRYAGAIN key by key, stores all
// results and empties the batch.
func (b *splitBatch) flush(ctx context.Context) {
	b.send(ctx)
	for _, s := range b.splits {
		s.divideRefused(ctx, b)
	}
	b.send(ctx)
	for i, s := range b.splits {
		*b.results[i] = s.finish(ctx)
	}
	b.splits, b.results = nil, nil
	clear(b.divisible)
}

func (b *splitBatch) send(ctx context.Context) {
	errs := make([]error, len(b.cmds))
	b.router.pipeline(ctx, &b.call, b.cmds, errs, b.replicas)
	for i, err := range errs {
		*b.errs[i] = err
	}
	b.cmds, b.errs = b.cmds[:0], b.errs[:0]
}
