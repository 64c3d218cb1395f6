package redis

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/attempt"
	"github.com/fdengine/fullduplex/redis/internal/command"
)

// pipelineBatch is the pooled state of a pipeline between its first command and Exec. The commands
// are stored pre-encoded in encodedParts as long as no code but the engine needs to inspect them.
// Otherwise each command has its own typedCall.
type pipelineBatch struct {
	count   int
	names   int // the keys that the later field has held for this pipeline
	peak    int // the largest count or names so far, for which the batch still has room
	results resultSlabs
	first   error // the first error that a command's Result received, other than Nil
	anySent bool  // at least one finished command may have been sent

	encodes  bool // the commands are stored as bytes in the parts field, not as typedCalls
	parts    []*encodedPart
	hasRead  bool // the parts field holds a read command
	exposes  bool // the parts field holds a write command that follows a read
	building bool // a command is being built in the scratch field; stays set if its encoder panicked
	scratch  typedCall
	later    command.Footprints // scratch space for encodedPart.markExposed

	calls   callBlocks
	cmds    []*Cmd // the Cmd of each queued typedCall
	errs    []error
	invalid error // error of the first command with a rejected argument
	unsent  int   // number of commands that are not sent: invalid ones and no-ops
	tx      Tx
}

// maxPooledBatch is the largest batch whose slices and tables are recycled, in commands or keys.
const maxPooledBatch = 1 << 16

var pipelineBatches = sync.Pool{New: func() any {
	b := &pipelineBatch{later: command.NewFootprints(false)}
	b.scratch.init()
	return b
}}

// begin takes a batch from the pool for an empty pipeline, and decides whether its commands can be
// stored pre-encoded.
func (p *Pipeline) begin() {
	p.batch = pipelineBatches.Get().(*pipelineBatch)
	p.batch.encodes = false
	if c := p.target.shared; !p.atomic && c != nil && len(c.hooks.interceptors()) == 0 {
		route, ok := c.encodedRoute()
		p.batch.encodes = ok && route.only != nil
	}
}

// nextCall returns an unused call, in which the next command is built.
func (b *pipelineBatch) nextCall() *typedCall {
	if !b.encodes || b.building {
		return b.calls.next()
	}
	b.building = true
	return &b.scratch
}

// add queues a call that was obtained from pipelineBatch.nextCall and filled with a command. Exec
// will store its outcome in result.
func (p *Pipeline) add(call *typedCall, result pendingResult) {
	b, o := p.batch, &p.target.settings
	b.count++
	err := call.seal(o)
	if b.encodes && call == &b.scratch && call.encodable() {
		b.encode(call, result)
		return
	}
	call.copyReferenced()
	if b.encodes {
		b.expandParts(o)
	}
	if err != nil || call.noop {
		if b.unsent++; b.invalid == nil {
			b.invalid = err
		}
	}
	call.result, b.cmds = result, append(b.cmds, &call.cmd)
}

func (c *typedCall) unsent() bool { return c.noop || c.invalid != nil }

// encode appends the command that was built in b.scratch to the last encoded part, or to a new part
// if that one is full.
func (b *pipelineBatch) encode(call *typedCall, result pendingResult) {
	var last *encodedPart
	if n := len(b.parts); n > 0 {
		last = b.parts[n-1]
	}
	if last == nil || last.full() {
		last = last.nextPart()
		b.parts = append(b.parts, last)
	}
	last.add(call, result)
	if call.cmd.entry.IsRead() {
		b.hasRead = true
	} else {
		b.exposes = b.hasRead
	}
	call.resetRequest()
	b.building = false
}

// expandParts converts the pre-encoded commands into one typedCall each, and turns pre-encoding off
// for the batch.
func (b *pipelineBatch) expandParts(o *CallOptions) {
	for i, part := range b.parts {
		part.expand(b, o)
		part.release()
		b.parts[i] = nil
	}
	b.encodes, b.parts = false, b.parts[:0]
}

// send sends the commands and waits for their outcomes. It touches no Result. It may call the functions
// in on, also repeatedly.
func (b *pipelineBatch) send(ctx context.Context, target *commands, atomic bool, on progress) {
	switch {
	case !b.encodes:
		b.sendCalls(ctx, target, atomic, on)
	case b.count == 0: // the encoder of the only command panicked
	case target.shared.hooks == nil:
		b.sendParts(ctx, target, on.accepted)
	default:
		_ = b.describe(target.shared.hooks).run(ctx, nil, func(ctx context.Context) error {
			defer on.answer()
			b.sendParts(ctx, target, on.accepted)
			return b.partsError()
		})
	}
}

// describe returns the Call for the tracer of h. It equals the result of hooks.newBatch, except that
// it has no Cmds, which only interceptors read.
func (b *pipelineBatch) describe(h *hooks) *Call {
	name := b.parts[0].Name(0)
	same := !slices.ContainsFunc(b.parts, func(p *encodedPart) bool { return !p.allNamed(name) })
	call := &Call{hooks: h}
	call.nameBatch("PIPELINE", b.count, name, same)
	return call
}

// partsError returns the error that DoBatch would return for the sent parts.
func (b *pipelineBatch) partsError() error {
	if !slices.ContainsFunc(b.parts, func(p *encodedPart) bool { return cmp.Or(p.errs...) != nil }) {
		return nil
	}
	errs := make([]error, 0, b.count)
	for _, part := range b.parts {
		errs = append(errs, part.errs...)
	}
	return fdengine.BatchError(errs...)
}

// settle fills in the Results, releases b and returns the error of the pipeline. It is separate from
// send, so that slow decoders do not use up the timeout while commands are still unsent.
func (b *pipelineBatch) settle(atomic bool) (first error) {
	for i, part := range b.parts {
		b.settlePart(part)
		part.release()
		b.parts[i] = nil
	}
	b.settleCalls(b.errs)
	if first = b.first; first != nil && b.anySent && !atomic {
		first = fdengine.BatchError(first, nil)
	}
	b.release()
	return first
}

// sendParts sends the pre-encoded commands, one encodedPart at a time.
func (b *pipelineBatch) sendParts(ctx context.Context, target *commands, accepted func()) {
	n, o := target.shared.node, &target.settings
	call := n.begin(nil)
	if o.Timeout > 0 {
		call.Start()
	}
	if b.exposes {
		for _, part := range slices.Backward(b.parts) {
			part.markExposed(&b.later)
		}
		b.names = b.later.Len()
		b.later.Reset()
	}
	for i, part := range b.parts {
		if i == len(b.parts)-1 {
			call.Accepted = accepted
		}
		if !part.send(ctx, n, &call, o) {
			part.expand(b, o)
			n.recoverPart(ctx, &call, part, b.cmds)
			part.collapse(b.cmds)
			b.releaseCalls()
		}
	}
}

// settlePart fills in the Results of the commands in part, which must need no more retries.
func (b *pipelineBatch) settlePart(part *encodedPart) {
	var call *typedCall // reused to decode each reply
	for i, err := range part.errs {
		result := part.cmds[i].result
		b.anySent = b.anySent || fdengine.FateOf(err) != fdengine.NotSent
		if status, ok := result.(*Status); ok {
			status.finish(err)
		} else {
			if call == nil {
				call = replyCalls.Get().(*typedCall)
			}
			part.lendReply(i, call)
			err = result.settle(call, err)
			b.results.bytes += call.replySize()
			call.answer.reply, call.decoder = nil, decoder{}
		}
		if err != nil {
			b.note(err)
		}
	}
	if call != nil {
		replyCalls.Put(call)
	}
}

// replyCalls pools typedCalls that are used only for decoding and own no buffers.
var replyCalls = sync.Pool{New: func() any { return new(typedCall) }}

// note records err as the batch's first failure, unless there is one already or err is Nil.
func (b *pipelineBatch) note(err error) {
	if b.first == nil && err != Nil {
		b.first = err
	}
}

// sendCalls sends a batch that is stored as typedCalls, and fills b.errs.
func (b *pipelineBatch) sendCalls(ctx context.Context, target *commands, atomic bool, on progress) {
	sent := b.cmds
	if b.unsent > 0 {
		sent = slices.DeleteFunc(slices.Clone(sent), func(cmd *Cmd) bool { return cmd.call.unsent() })
	}
	b.errs = slices.Grow(b.errs, len(sent))[:len(sent)]
	switch {
	case len(sent) == 0:
	case atomic:
		b.first = b.transact(ctx, target, sent, on)
	case target.shared != nil:
		_ = target.shared.doBatch(ctx, sent, b.errs, on)
	default:
		target.doEach(ctx, sent, b.errs)
	}
}

// settleCalls fills in the Results of b.cmds and resets their typedCalls. errs has one outcome for
// each command that was sent.
func (b *pipelineBatch) settleCalls(errs []error) {
	for _, cmd := range b.cmds {
		call, err := cmd.call, cmd.call.invalid
		if !call.unsent() {
			err, errs = errs[0], errs[1:]
			b.anySent = b.anySent || fdengine.FateOf(err) != fdengine.NotSent
		}
		b.note(call.result.settle(call, err))
		b.results.bytes += call.replySize()
		call.reset()
	}
}

// transact runs cmds as one transaction and fills b.errs.
func (b *pipelineBatch) transact(ctx context.Context, target *commands, cmds []*Cmd, on progress) error {
	o := &target.settings
	b.tx = Tx{cmds: cmds, allowReplay: o.Retry == RetryAlways, budget: o.Budget, timeout: cmds[0].timeout, fast: o.FailFast}
	err := b.invalid
	if err == nil && target.shared != nil {
		err = target.shared.doRecorded(ctx, &b.tx, on)
	} else if err == nil {
		err = target.doer.Do(ctx, &b.tx)
	}
	failed, _ := errors.AsType[*TxError](err)
	for i, cmd := range cmds {
		if b.errs[i] = err; failed != nil && !failed.Aborted && cmd.replied() {
			b.errs[i] = cmd.err
		}
	}
	if failed != nil && failed.Index >= 0 && b.unsent > 0 {
		// Convert the index among the sent commands to one among all queued commands, including
		// no-ops.
		failed.Index = slices.Index(b.cmds, cmds[failed.Index])
	}
	return err
}

// releaseCalls makes the batch's typedCalls available for reuse. They must already have been reset.
func (b *pipelineBatch) releaseCalls() {
	if len(b.cmds) < b.calls.used { // an encoder panicked, so one call was never queued or reset
		b.calls = callBlocks{}
	}
	if b.calls.rewind(); !b.encodes || len(b.cmds) > 0 {
		clear(b.cmds)
		clear(b.errs)
		b.cmds, b.errs, b.invalid, b.unsent, b.tx = b.cmds[:0], b.errs[:0], nil, 0, Tx{}
	}
}

// release returns b to the pool. Its parts must have been released and its calls reset.
func (b *pipelineBatch) release() {
	size := max(b.count, b.names)
	if b.peak = max(b.peak, size); size > maxPooledBatch || outsized(b.peak, size, attempt.PartCommands) {
		return
	}
	// The reusable call b.scratch still holds a command: either the command could not be copied
	// into an encoded part and was queued in b.cmds instead, or its encoder panicked.
	if b.building {
		b.scratch.reset()
		b.cmds = slices.DeleteFunc(b.cmds, func(c *Cmd) bool { return c == &b.scratch.cmd })
	}
	b.releaseCalls()
	b.results.trim()
	clear(b.parts)
	b.count, b.names, b.first, b.anySent = 0, 0, nil, false
	b.parts, b.hasRead, b.exposes, b.building = b.parts[:0], false, false, false
	pipelineBatches.Put(b)
}
