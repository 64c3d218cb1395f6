package fdengine_test

import (
	"context"
	"fmt"
	"iter"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/scripted"
	"github.com/fdengine/fullduplex/pool"
)

// What docs/ENGINE.md shows.
var _ = func(ctx context.Context, newProtocol func() fdengine.Protocol, p pool.Leaser, cmd fdengine.Command, cmds []fdengine.Command,
	errs []error, completion fdengine.Completion, all iter.Seq[fdengine.Command], check func(error)) {
	newPing := scripted.Ping
	e, err := fdengine.New(fdengine.Options{Protocol: newProtocol, Leaser: p, Ping: newPing})
	check(err)
	check(e.Do(ctx, cmd))                                   // wait for the outcome
	check(e.DoBatch(ctx, cmds, errs))                       // pipeline, and wait for all
	check(e.Submit(ctx, cmd, completion))                   // asynchronous; blocks if the queue is full
	check(e.TrySubmit(cmd, completion))                     // never blocks: ErrQueueFull
	for cmd, err := range fdengine.SubmitAll(ctx, e, all) { // any number, in bounded memory
		fmt.Println(cmd, err)
	}
	s := e.Stream()                // ordered; stops at the first failure
	report, err := e.Shutdown(ctx) // drain, bounded by ctx
	fmt.Println(s, report, err)
}
