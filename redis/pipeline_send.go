package redis

import (
	"context"
	"slices"

	"github.com/fdengine/fullduplex/fdengine"
)

// opAny starts a command whose name is known only at run time.
var opAny = &opcode{entry: &entry{word: "Pipeline.Do"}}

// Do queues a command that has no typed method, such as that of a module. Its arguments and result
// are like those of [Client.Eval].
func (p *Pipeline) Do(name string, args ...any) *Result[Reply] {
	call := opAny.beginDeferred(keepFrame).str(name).scalars(args)
	call.cmd.entry, _ = lookup(&call.cmd.args)
	return enqueue(p, call, (*decoder).reply)
}

// doEach runs the commands of a pipeline on a target other than a Client, and fills errs.
func doEach(ctx context.Context, d Doer, cmds []*Cmd, errs []error) {
	if conn, ok := d.(*Conn); ok {
		_ = conn.doBatch(ctx, cmds, errs)
		return
	}
	for i, cmd := range cmds {
		cmd.call.direct = keepFrame // a custom Doer may read the reply
		errs[i] = d.Do(ctx, cmd)
	}
}

// batchError returns the first error of a pipeline, but not as NotSent if one of its commands was
// sent: a caller would take that as permission to resend them all.
func batchError(ctx context.Context, first error, errs []error) error {
	sent := func(err error) bool { return fdengine.FateOf(err) != fdengine.NotSent }
	if !sent(first) && slices.ContainsFunc(errs, sent) {
		return withFate(ctx, fdengine.MaybeExecuted, first)
	}
	return first
}
