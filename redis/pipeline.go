package redis

import (
	"context"
	"errors"
	"slices"
	"sync"

	"github.com/fdengine/fullduplex/fdengine"
)

// Pipeline queues typed commands and sends them together. Each method returns a [Result] that Exec
// fills in. Arguments may be reused as soon as the method returns. After Exec or Discard the
// pipeline is empty and can be used again; earlier results stay valid. It is not safe for
// concurrent use.
//
// Blocking commands have no method here, because they would stall the shared connection.
type Pipeline struct {
	target commands
	atomic bool
	batch  *pipelineBatch // nil while it is empty
}

// pipelineBatch is the pooled state of a pipeline between its first command and Exec.
type pipelineBatch struct {
	calls   callBlocks
	cmds    []*Cmd
	errs    []error
	invalid error // of the first command with a rejected argument
	unsent  int   // commands that are invalid or no-ops
	tx      Tx
	results resultSlabs
}

// maxPooledBatch is the largest batch whose slices are recycled, in commands.
const maxPooledBatch = 1 << 16

var pipelineBatches = sync.Pool{New: func() any { return new(pipelineBatch) }}

// Pipeline returns an empty pipeline whose commands succeed or fail independently. In a cluster
// each goes to the primary of its key. A Stream or custom Doer runs them one round trip at a time.
func (c *commands) Pipeline() *Pipeline { return &Pipeline{target: *c} }

// TxPipeline returns an empty pipeline that runs between MULTI and EXEC, with the guarantees and
// errors of a [Tx]. If an argument is rejected, no command is sent.
func (c *commands) TxPipeline() *Pipeline { return &Pipeline{target: *c, atomic: true} }

// Pipelined queues commands with fn and runs them as a Pipeline, unless fn fails.
func (c *commands) Pipelined(ctx context.Context, fn func(*Pipeline) error) error {
	return c.Pipeline().run(ctx, fn)
}

// TxPipelined queues commands with fn and runs them as a TxPipeline, unless fn fails.
func (c *commands) TxPipelined(ctx context.Context, fn func(*Pipeline) error) error {
	return c.TxPipeline().run(ctx, fn)
}

func (p *Pipeline) run(ctx context.Context, fn func(*Pipeline) error) error {
	if err := fn(p); err != nil {
		p.Discard()
		return err
	}
	return p.Exec(ctx)
}

func enqueue[T any](p *Pipeline, call *typedCall, decode func(*decoder) T) *Result[T] {
	r := newResult[T](&p.add(call).results)
	r.decode, call.result = decode, r
	return r
}

func (p *Pipeline) add(call *typedCall) *pipelineBatch {
	b := p.batch
	if err := call.seal(&p.target.settings); err != nil || call.noop {
		if b.unsent++; b.invalid == nil {
			b.invalid = err
		}
	}
	b.cmds = append(b.cmds, &call.cmd)
	return b
}

// Len returns the number of queued commands.
func (p *Pipeline) Len() int {
	if p.batch == nil {
		return 0
	}
	return len(p.batch.cmds)
}

// Discard drops the queued commands. Their results report ErrNoReply.
func (p *Pipeline) Discard() {
	if b := p.batch; b != nil {
		p.batch = nil
		for _, cmd := range b.cmds {
			cmd.call.reset()
		}
		b.release()
	}
}

// Exec sends the queued commands and waits for their replies. It returns the error of the
// transaction, or else that of the first command that failed. Nil is not a failure: only the
// command's own Result reports it. Use each Result's error to learn whether that command ran;
// that of Exec has the fate NotSent only if no command was sent.
func (p *Pipeline) Exec(ctx context.Context) (first error) {
	b := p.batch
	if b == nil {
		return nil
	}
	p.batch = nil
	sent := b.cmds
	if b.unsent > 0 {
		sent = slices.DeleteFunc(slices.Clone(sent), func(cmd *Cmd) bool { return cmd.call.unsent() })
	}
	b.errs = slices.Grow(b.errs, len(sent))[:len(sent)]
	switch {
	case len(sent) == 0:
	case p.atomic:
		first = b.transact(ctx, &p.target, sent)
	case p.target.shared != nil:
		_ = p.target.shared.DoBatch(ctx, sent, b.errs)
	default:
		doEach(ctx, p.target.doer, sent, b.errs)
	}
	errs := b.errs
	for _, cmd := range b.cmds {
		call, err := cmd.call, cmd.call.invalid
		if !call.unsent() {
			err, errs = errs[0], errs[1:]
		}
		if err = call.result.settle(call, err); first == nil && err != Nil {
			first = err
		}
		b.results.bytes += call.replySize()
		call.reset()
	}
	if first != nil && !p.atomic {
		first = fdengine.BatchError(append([]error{first}, b.errs...)...)
	}
	b.release()
	return first
}

func (c *typedCall) unsent() bool { return c.noop || c.invalid != nil }

// transact runs cmds as one transaction and fills b.errs.
func (b *pipelineBatch) transact(ctx context.Context, target *commands, cmds []*Cmd) error {
	o := &target.settings
	b.tx = Tx{cmds: cmds, vouched: o.Retry == RetryAlways, budget: o.Budget, timeout: max(o.Timeout, 0), fast: o.FailFast}
	err := b.invalid
	if err == nil && target.shared != nil {
		err = target.shared.Do(ctx, &b.tx)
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
		failed.Index = slices.Index(b.cmds, cmds[failed.Index]) // count the no-ops too
	}
	return err
}

func (b *pipelineBatch) release() {
	if len(b.cmds) > maxPooledBatch || len(b.cmds) != b.calls.used { // they differ if an encoder panicked
		return
	}
	clear(b.cmds)
	clear(b.errs)
	b.results.trim()
	b.calls.rewind()
	*b = pipelineBatch{calls: b.calls, cmds: b.cmds[:0], errs: b.errs[:0], results: b.results}
	pipelineBatches.Put(b)
}
