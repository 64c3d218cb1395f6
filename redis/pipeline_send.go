package redis

import (
	"context"
	"sync"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/redis/internal/command"
)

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
