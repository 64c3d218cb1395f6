// Package started counts the pipelines that run in the background on one primary. The count bounds
// their memory, and lets a shutdown wait for them. An engine's limits do neither: they count only
// commands, and only until the reply.
package started

import (
	"cmp"
	"context"
	"sync"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/defaults"
	"github.com/fdengine/fullduplex/internal/goroutine"
)

const (
	// overhead is the memory of a pipeline's goroutine and buffers, in units of one queued command.
	overhead = 64
	// minLimit lets small pipelines overlap even if the engine's queue is short.
	minLimit = 64 * overhead
)

// Count is the load of the running pipelines. It is safe for concurrent use.
type Count struct {
	limit           int64
	bytesPerCommand int64         // the request bytes that weigh as much as one command
	idle            chan struct{} // closed once the Count is closed and its weight is zero
	mu              struct {
		sync.Mutex
		weight int64
		closed bool
	}
}

// NewCount returns the Count for an engine with the options o. Its limit is twice the engine's, so
// that large pipelines fill the engine's queue first.
func NewCount(o fdengine.Options) *Count {
	commands := int64(cmp.Or(o.Window, defaults.Commands)) + int64(cmp.Or(o.Queue, defaults.Commands))
	bytes := int64(cmp.Or(o.WindowBytes, defaults.Bytes)) + int64(cmp.Or(o.QueueBytes, defaults.Bytes))
	limit := max(2*commands, minLimit)
	return &Count{limit: limit, bytesPerCommand: max(2*bytes/limit, 1), idle: make(chan struct{})}
}

// Size is the size of a pipeline's requests.
type Size struct{ Commands, Bytes int }

func (c *Count) weigh(s Size) int64 {
	return overhead + max(int64(s.Commands), int64(s.Bytes)/c.bytesPerCommand)
}

// Wait is how long Start waits for a pipeline.
type Wait uint8

const (
	UntilQueued   Wait = iota // the pipelines before it are below the limit
	UntilAnswered             // they have reached the limit
	// UntilDone includes the pipeline's hooks. These may need a lock that the caller holds, so it
	// applies only once slow hooks have let the pipelines reach twice the limit.
	UntilDone
)

// Add counts a pipeline, unless c is closed. If it does, the caller must call Remove.
func (c *Count) Add(s Size) (counted bool, wait Wait) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.mu.closed {
		return false, UntilDone
	}
	wait = Wait(min(c.mu.weight/c.limit, int64(UntilDone)))
	c.mu.weight += c.weigh(s)
	return true, wait
}

// Remove undoes an Add.
func (c *Count) Remove(s Size) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.mu.weight -= c.weigh(s)
	if c.mu.closed && c.mu.weight == 0 {
		close(c.idle)
	}
}

// Drain closes c, and waits until no pipeline is counted or ctx is done. It may be called repeatedly.
func (c *Count) Drain(ctx context.Context) error {
	c.mu.Lock()
	idle := c.mu.weight == 0
	if idle && !c.mu.closed {
		close(c.idle)
	}
	c.mu.closed = true
	c.mu.Unlock()
	if idle {
		return nil
	}
	select {
	case <-c.idle:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// Run calls f, which sends a started pipeline and runs its hooks.
//
//go:noinline
func Run(f func()) { f() }

var inRun = goroutine.NewMark(Run)

// InPipeline reports whether the caller is an interceptor or tracer of a started pipeline.
func InPipeline() bool { return goroutine.Within(inRun) }

// InCallback reports whether the caller is a callback that other calls wait for: a hook of a started
// pipeline or of a pool, Login, any code on an engine's goroutines, or the callback of a producer.
// A lone caller needs no mark: in the Redis client it runs no decoder of the user, and in another
// binding its decoder may not block.
func InCallback() bool { return goroutine.Within(inRun, goroutine.Own, goroutine.InCallback) }
