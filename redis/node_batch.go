package redis

import (
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/redis/internal/command"
)

var errOvertaken = errors.New("redis: the read was retried after a later write of its pipeline, so its reply was discarded")

// exposedReads returns the indexes of the reads that a later command of cmds may affect.
func exposedReads(cmds []*Cmd) (exposed []int) {
	first := slices.IndexFunc(cmds, func(c *Cmd) bool { return c != nil && c.described().IsRead() })
	if first < 0 || !slices.ContainsFunc(cmds[first:], func(c *Cmd) bool { return c != nil && !c.described().IsRead() }) {
		return nil
	}
	writes := command.NewLaterWrites()
	for i := len(cmds) - 1; i >= first; i-- {
		switch c := cmds[i]; {
		case c == nil:
		case !c.described().IsRead():
			writes.Add(c.entry, &c.args, 0)
		case writes.Lowest(c.entry, &c.args) != command.Never:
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
		if requests = requests[n:]; len(all) > 0 || r.entry.IsRead() {
			all = append(all, r)
		}
	}
	writes := command.NewLaterWrites()
	for i := len(all) - 1; i >= 0; i-- {
		if r := &all[i]; !r.entry.IsRead() {
			writes.Add(r.entry, &r.args, 0)
		} else if writes.Lowest(r.entry, &r.args) != command.Never {
			return true
		}
	}
	return false
}

// sendInOrder is Engine.DoBatch for a pipeline with exposed reads. sent[i] is cmds[i] or its wrapper.
func (n *node) sendInOrder(ctx context.Context, cmds []*Cmd, sent []fdengine.Command, errs []error, exposed []int) error {
	if errs == nil {
		errs = make([]error, len(cmds))
	}
	type member struct {
		order command.ReplyOrder
		more  command.Extra  // replaces the command's own during the pipeline
		own   *command.Extra // may be nil
	}
	first, replies := exposed[len(exposed)-1], new(atomic.Uint32)
	members := make([]member, len(cmds))
	for _, i := range exposed {
		members[i].order.Exposed = true
	}
	for i := len(cmds) - 1; i >= first; i-- { // backwards, so that a repeated Cmd keeps its first record
		if m, cmd := &members[i], cmds[i]; cmd != nil {
			if m.own = cmd.args.Extra; m.own != nil {
				m.more = *m.own
			}
			m.order.Replies, m.more.Order, cmd.args.Extra = replies, &m.order, &m.more
		}
	}
	defer func() {
		for i := first; i < len(cmds); i++ {
			if cmds[i] != nil {
				cmds[i].args.Extra = members[i].own
			}
		}
	}()
	err := n.engine.DoBatch(ctx, sent, errs)
	if len(errs) != len(cmds) || !slices.ContainsFunc(exposed, func(i int) bool { return members[i].order.Resent }) {
		return err
	}
	writes := command.NewLaterWrites()
	for i := len(cmds) - 1; i >= first; i-- {
		switch cmd, order := cmds[i], &members[i].order; {
		case cmd == nil || !mayHaveRun(errs[i]):
		case !cmd.entry.IsRead():
			writes.Add(cmd.entry, &cmd.args, order.Rank)
		case order.Resent && writes.Lowest(cmd.entry, &cmd.args) < order.Rank:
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

// sendBatch runs cmds on the shared connection to one primary, wrapped as a cluster needs them.
func (n *node) sendBatch(ctx context.Context, cmds []*Cmd, errs []error) error {
	return n.sendAll(ctx, cmds, errs, n.owner != nil)
}

func (n *node) sendAll(ctx context.Context, cmds []*Cmd, errs []error, wrap bool) (err error) {
	pooled := commandSlices.Get().(*[]fdengine.Command)
	sent := *pooled
	for _, cmd := range cmds {
		var one fdengine.Command = cmd
		if wrap {
			one, _ = wrapForCluster(cmd, nil)
		}
		sent = append(sent, one)
	}
	if exposed := exposedReads(cmds); exposed != nil {
		err = n.sendInOrder(ctx, cmds, sent, errs, exposed)
	} else {
		err = n.engine.DoBatch(ctx, sent, errs)
	}
	if len(cmds) <= maxPooledBatch {
		clear(sent)
		*pooled = sent[:0]
		commandSlices.Put(pooled)
	}
	return err
}

var commandSlices = sync.Pool{New: func() any { return new([]fdengine.Command) }}
