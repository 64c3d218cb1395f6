package redis

import (
	"context"
	"errors"
	"slices"
	"sync"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/redis/internal/command"
	"github.com/fdengine/fullduplex/redis/internal/failure"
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
// each goes to the primary of its key. Commands on one key take effect in order, or one fails with
// [ErrOvertaken]. A timeout bounds the whole Exec. A Stream or custom Doer runs them one round trip
// at a time.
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
		p.target.doEach(ctx, sent, b.errs)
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
	b.tx = Tx{cmds: cmds, vouched: o.Retry == RetryAlways, budget: o.Budget, timeout: cmds[0].timeout, fast: o.FailFast}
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

// opAny starts a command whose name is known only at run time.
var opAny = &opcode{entry: &command.Entry{Word: "Pipeline.Do"}}

// Do queues a command that has no typed method, such as that of a module. Its arguments and result
// are like those of [Client.Eval].
func (p *Pipeline) Do(name string, args ...any) *Result[Reply] {
	call := opAny.beginIn(p, keepFrame).str(name).scalars(args)
	call.cmd.entry, _ = command.Lookup(&call.cmd.args)
	return enqueue(p, call, (*decoder).reply)
}

// doEach runs the commands of a pipeline on a target other than a Client, and fills errs.
func (c *commands) doEach(ctx context.Context, cmds []*Cmd, errs []error) {
	call := doerPolicy.Begin(limitsOf(cmds[0])) // all have the timeout of the pipeline
	ctx, cancel := call.Bound(ctx)
	defer cancel()
	if conn, ok := c.doer.(*Conn); ok {
		_ = conn.doBatch(ctx, cmds, errs)
		return
	}
	if slices.ContainsFunc(cmds, (*Cmd).mayWrite) { // the Doer may wrap a Client with replica reads
		ctx = WithPrimary(ctx)
	}
	for i, cmd := range cmds {
		errs[i] = failure.Timed(ctx, c.route(ctx, cmd.call))
	}
}

// Result is the outcome of one command of a [Pipeline]. It reports ErrNoReply until Exec returns,
// and never changes afterwards. Results are allocated in blocks, so store the value rather than
// the Result if you keep it for long.
type Result[T any] struct {
	value  T
	err    error
	decode func(*decoder) T // nil once it is settled
}

// Status is the Result of a command that returns no value.
type Status = Result[struct{}]

// Result returns what the Client method of the same command would.
func (r *Result[T]) Result() (T, error) { return r.value, r.Err() }

// Val returns the value, which is zero after an error.
func (r *Result[T]) Val() T { return r.value }

// Err returns the command's own error.
func (r *Result[T]) Err() error {
	if r.decode != nil {
		return ErrNoReply
	}
	return r.err
}

// NewResult returns a settled Result, for test doubles. If err is not nil, the value is zero.
func NewResult[T any](value T, err error) *Result[T] {
	if err != nil {
		return &Result[T]{err: err}
	}
	return &Result[T]{value: value}
}

// decodedStatus is a Status whose decoder must run, because it stores the reply elsewhere.
type decodedStatus struct{ *Status }

func (s decodedStatus) settle(call *typedCall, err error) error {
	if err == nil {
		_, err = decodeCall(call, s.decode)
	}
	s.err, s.decode = err, nil
	return err
}

// pendingResult is a Result of any type.
type pendingResult interface {
	// settle decodes the call's reply unless sending it failed, and returns the Result's error.
	settle(call *typedCall, sendErr error) error
}

func (r *Result[T]) settle(call *typedCall, err error) error {
	_, status := pendingResult(r).(*Status)
	if err == nil && !call.noop && !(status && call.answer.answered) {
		r.value, err = decodeCall(call, r.decode)
	}
	r.err, r.decode = err, nil
	return err
}

// resultSlabs allocates Results in blocks. A Result is never reused, so a caller may keep it.
type resultSlabs struct {
	byType []interface{ drop() }
	bytes  int // of the replies decoded since the blocks were last dropped
}

const (
	minSlab, maxSlab = 8, 512    // Results in a block
	maxSlabBytes     = 256 << 10 // of earlier replies that partly used blocks may keep alive
)

type resultSlab[T any] struct {
	block []Result[T]
	used  int
}

func (s *resultSlab[T]) drop() { s.block = nil }

func newResult[T any](all *resultSlabs) *Result[T] {
	var s *resultSlab[T]
	for i := 0; i < len(all.byType) && s == nil; i++ {
		s, _ = all.byType[i].(*resultSlab[T])
	}
	if s == nil {
		s = new(resultSlab[T])
		all.byType = append(all.byType, s)
	}
	if s.used >= len(s.block) {
		s.block, s.used = make([]Result[T], min(max(2*s.used, minSlab), maxSlab)), 0
	}
	s.used++
	return &s.block[s.used-1]
}

// trim drops the blocks if their settled Results hold much memory.
func (all *resultSlabs) trim() {
	if all.bytes > maxSlabBytes {
		for _, s := range all.byType {
			s.drop()
		}
		all.bytes = 0
	}
}
