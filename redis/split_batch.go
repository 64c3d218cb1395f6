package redis

import (
	"context"
	"slices"
	"time"

	"github.com/fdengine/fullduplex/cluster"
)

// splitPipeline is pipeline for commands of which some may have to be split by slot.
func (r *router) splitPipeline(ctx context.Context, cmds []*Cmd, errs []error, replicas bool) {
	if !slices.ContainsFunc(cmds, (*Cmd).needsSplit) {
		r.pipeline(ctx, cmds, errs, replicas)
		return
	}
	b := splitBatch{router: r, replicas: replicas, divisible: map[uint16]bool{}}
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
			if b.add(&p.cmd, &p.err); p.cmd.part {
				b.divisible[cluster.Slot(s.keys[p.positions[0]])] = cmd.entry.Writes
			}
		}
	}
	b.flush(ctx)
}

// splitBatch collects whole commands and the parts of split ones that can be sent together.
type splitBatch struct {
	router    *router
	replicas  bool // may serve it
	cmds      []*Cmd
	errs      []*error // where the outcome of each of cmds goes
	splits    []*splitCmd
	results   []*error        // likewise for splits
	divisible map[uint16]bool // the slots of parts with several keys, and whether those write
}

func (b *splitBatch) add(cmd *Cmd, err *error) {
	b.cmds, b.errs = append(b.cmds, cmd), append(b.errs, err)
}

// conflicts reports whether cmd must wait for the batch: it would overtake a part that is resent
// key by key, and one of the two writes.
func (b *splitBatch) conflicts(cmd *Cmd) bool {
	for key := range cmd.Keys() {
		if writes, ok := b.divisible[cluster.Slot(key)]; ok && (writes || cmd.entry.Writes) {
			return true
		}
	}
	return false
}

// flush runs the batch to its end and empties it.
func (b *splitBatch) flush(ctx context.Context) {
	began := time.Now()
	b.send(ctx)
	for _, s := range b.splits {
		s.divideRefused(b, time.Since(began))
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
	b.router.pipeline(ctx, b.cmds, errs, b.replicas)
	for i, err := range errs {
		*b.errs[i] = err
	}
	b.cmds, b.errs = b.cmds[:0], b.errs[:0]
}
