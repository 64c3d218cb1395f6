package redis

import (
	"context"
	"errors"
	"math"
	"slices"
	"strings"
	"sync/atomic"

	"github.com/cespare/xxhash/v2"

	"github.com/fdengine/fullduplex/fdengine"
)

// A read is idempotent only while its data is unchanged. In the pipeline GET k; SET k 0, a GET that
// is sent again after the SET has run returns the new value. Such an exposed read is therefore not
// replayed after a lost connection. It is still retried after a refusal, which its write usually
// gets too, but fails if the write turns out to have run first.

var errOvertaken = errors.New("redis: the read was retried after a later write of its pipeline, so its reply was discarded")

// footprint is the state that a command reads or changes.
type footprint uint8

const (
	noState    footprint = iota
	ownKeys              // the keys in its arguments
	anyKeys              // keys that cannot be listed
	groupState           // server state that its container command manages, as for CONFIG GET
)

func (e *entry) isRead() bool {
	return e.class == fdengine.Replay && !e.writes && e.word != "SCRIPT|LOAD"
}

func (e *entry) footprint() footprint {
	switch {
	case e.script, e.guessed(), e.word == "SORT_RO", e.word == "INFO":
		return anyKeys
	case len(e.specs) > 0:
		return ownKeys
	case e.keyspace, !e.known:
		return anyKeys
	case strings.Contains(e.word, "|"):
		return groupState
	}
	return noState
}

// never is the rank of a write that did not run.
const never = math.MaxUint32

// laterWrites collects the writes of a pipeline from its end, each with a rank, and finds the lowest
// rank among those that affect a read.
type laterWrites struct {
	byName  map[uint64]uint32 // by the hash of a key or container command
	data    uint32            // of the writes to any key
	unknown uint32            // of the writes to anyKeys
}

func newLaterWrites() laterWrites {
	return laterWrites{byName: map[uint64]uint32{}, data: never, unknown: never}
}

// eachName yields the hashes of the keys or of the container command.
func eachName(e *entry, a *args, f footprint, yield func(uint64)) {
	switch f {
	case ownKeys:
		e.eachKey(a, false, func(key []byte) bool { yield(xxhash.Sum64(key)); return true })
	case groupState:
		container, _, _ := strings.Cut(e.word, "|")
		yield(^xxhash.Sum64String(container))
	}
}

func (w *laterWrites) add(e *entry, a *args, rank uint32) {
	f := e.footprint()
	if f == anyKeys {
		w.unknown = min(w.unknown, rank)
	}
	if f == anyKeys || f == ownKeys && (e.writes || !e.known) {
		w.data = min(w.data, rank)
	}
	eachName(e, a, f, func(name uint64) {
		if lowest, ok := w.byName[name]; !ok || rank < lowest {
			w.byName[name] = rank
		}
	})
}

func (w *laterWrites) lowest(e *entry, a *args) uint32 {
	f := e.footprint()
	switch f {
	case noState:
		return never
	case anyKeys:
		return w.data
	}
	lowest := uint32(never)
	if f == ownKeys {
		lowest = w.unknown
	}
	eachName(e, a, f, func(name uint64) {
		if rank, ok := w.byName[name]; ok {
			lowest = min(lowest, rank)
		}
	})
	return lowest
}

// exposedReads returns the indexes of the reads that a later command of cmds may affect.
func exposedReads(cmds []*Cmd) (exposed []int) {
	first := slices.IndexFunc(cmds, func(c *Cmd) bool { return c != nil && c.described().isRead() })
	if first < 0 || !slices.ContainsFunc(cmds[first:], func(c *Cmd) bool { return c != nil && !c.described().isRead() }) {
		return nil
	}
	writes := newLaterWrites()
	for i := len(cmds) - 1; i >= first; i-- {
		switch c := cmds[i]; {
		case c == nil:
		case !c.described().isRead():
			writes.add(c.entry, &c.args, 0)
		case writes.lowest(c.entry, &c.args) != never:
			exposed = append(exposed, i)
		}
	}
	return exposed
}

// OverwritesRead reports whether one of the encoded requests may change what an earlier one reads.
// If they are sent as one command, it must then be NoRetry, even if each of them is idempotent.
func OverwritesRead(requests []byte) bool {
	var room [32]Request
	all := room[:0]
	for len(requests) > 0 {
		r, n, err := ParseRequest(requests)
		if err != nil || r.entry == nil {
			return true
		}
		if requests = requests[n:]; len(all) > 0 || r.entry.isRead() {
			all = append(all, r)
		}
	}
	writes := newLaterWrites()
	for i := len(all) - 1; i >= 0; i-- {
		if r := &all[i]; !r.entry.isRead() {
			writes.add(r.entry, &r.args, 0)
		} else if writes.lowest(r.entry, &r.args) != never {
			return true
		}
	}
	return false
}

// replyOrder records when a command of a pipeline with exposed reads was answered. The reader that
// answers the command writes it, and the caller reads it after the pipeline has returned.
type replyOrder struct {
	replies *atomic.Uint32 // counts those of the pipeline
	exposed bool           // set before the pipeline is sent
	rank    uint32         // among the replies, from 1; 0 if an earlier send may have run
	resent  bool
}

func (o *replyOrder) record(r fdengine.Reply) {
	if o.rank, o.resent = o.replies.Add(1), r.Sends > 1; r.Maybe {
		o.rank = 0
	}
}

// sendInOrder is Engine.DoBatch for a pipeline with exposed reads. sent[i] is cmds[i] or its wrapper.
func (c *Client) sendInOrder(ctx context.Context, cmds []*Cmd, sent []fdengine.Command, errs []error, exposed []int) error {
	if errs == nil {
		errs = make([]error, len(cmds))
	}
	type member struct {
		order replyOrder
		more  moreArgs  // replaces the command's own during the pipeline
		own   *moreArgs // may be nil
	}
	first, replies := exposed[len(exposed)-1], new(atomic.Uint32)
	members := make([]member, len(cmds))
	for _, i := range exposed {
		members[i].order.exposed = true
	}
	for i := len(cmds) - 1; i >= first; i-- { // backwards, so that a repeated Cmd keeps its first record
		if m, cmd := &members[i], cmds[i]; cmd != nil {
			if m.own = cmd.args.more; m.own != nil {
				m.more = *m.own
			}
			m.order.replies, m.more.order, cmd.args.more = replies, &m.order, &m.more
		}
	}
	defer func() {
		for i := first; i < len(cmds); i++ {
			if cmds[i] != nil {
				cmds[i].args.more = members[i].own
			}
		}
	}()
	err := c.engine.DoBatch(ctx, sent, errs)
	if len(errs) != len(cmds) || !slices.ContainsFunc(exposed, func(i int) bool { return members[i].order.resent }) {
		return err
	}
	writes := newLaterWrites()
	for i := len(cmds) - 1; i >= first; i-- {
		switch cmd, order := cmds[i], &members[i].order; {
		case cmd == nil || !mayHaveRun(errs[i]):
		case !cmd.entry.isRead():
			writes.add(cmd.entry, &cmd.args, order.rank)
		case order.resent && writes.lowest(cmd.entry, &cmd.args) < order.rank:
			errs[i] = &fdengine.CallError{Fate: fdengine.MaybeExecuted, Cause: errOvertaken}
			cmd.fail(errs[i])
		}
	}
	return fdengine.BatchError(errs...)
}

// mayHaveRun reports whether a command with this outcome was neither unsent nor finally refused.
func mayHaveRun(err error) bool {
	refusal, refused := err.(*ServerError)
	return fdengine.FateOf(err) != fdengine.NotSent && (!refused || judge(refusal, "").Ran != fdengine.RanNo)
}
