package fdengine_test

import (
	"context"
	"fmt"
	"iter"
	"slices"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/scripted"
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
	s := e.Stream()                // ordered; stops at a gap
	report, err := e.Shutdown(ctx) // drain, bounded by ctx
	fmt.Println(s, report, err)
}

// The snippets in the comments of the package and of SubmitAll.
var _ = func(ctx context.Context, engine *fdengine.Engine, cmds []fdengine.Command, err error) {
	switch fdengine.FateOf(err) {
	case fdengine.Answered: // the server replied; err may be nil
	case fdengine.NotSent: // not executed, so safe to retry
	case fdengine.MaybeExecuted: // unknown; check before you retry
	}
	for cmd, err := range fdengine.SubmitAll(ctx, engine, slices.Values(cmds)) {
		fmt.Println(cmd, err)
	}
}
