package fdengine

import (
	"context"
	"sync"
	"time"

	"github.com/fdengine/fullduplex/pool"
)

// interrupter ends the I/O of a lone caller by expiring its deadlines, which keeps the connection. It
// never hits another user of that connection. Its methods belong to the lone caller.
type interrupter struct {
	e        *Engine
	conn     *pool.Conn
	onDone   func()        // runs when the watched context is done; made once, to save an allocation
	finished chan struct{} // signaled at the end of onDone; capacity 1
	unwatch  func() bool   // nil if no context is watched
	watched  *watchedContext

	// mu is held while a deadline is set, which does not block on a connection that is lent.
	mu struct {
		sync.Mutex
		writes bool // the write deadline is the caller's, and may expire
	}
}

func newInterrupter(e *Engine, conn *pool.Conn) *interrupter {
	i := &interrupter{e: e, conn: conn, finished: make(chan struct{}, 1)}
	i.onDone = func() {
		i.interrupt()
		signal(i.finished)
	}
	return i
}

// watch interrupts the caller's reads when ctx is done, unless it is watched already. The caller must
// have set its deadlines, and must call stop.
func (i *interrupter) watch(ctx context.Context) {
	if i.unwatch == nil && ctx.Done() != nil {
		i.watched = newWatchedContext(ctx, i.e)
		i.unwatch = context.AfterFunc(i.watched, i.onDone)
	}
}

// watchWrite is like watch, but also interrupts the caller's write, which must be one that can be resumed.
func (i *interrupter) watchWrite(ctx context.Context) {
	if ctx.Done() != nil {
		i.setWrites(true)
		i.watch(ctx)
	}
}

// spareWrites must be called after the caller's write, because the writer may then send other calls.
func (i *interrupter) spareWrites() {
	if i.unwatch != nil {
		i.setWrites(false)
	}
}

func (i *interrupter) setWrites(yes bool) {
	i.mu.Lock()
	defer i.mu.Unlock()
	i.mu.writes = yes
}

func (i *interrupter) interrupt() {
	i.mu.Lock()
	defer i.mu.Unlock()
	if i.mu.writes {
		_ = i.conn.SetWriteDeadline(longAgo)
	}
	_ = i.conn.SetReadDeadline(longAgo)
}

// stop ends the watch, if there is one. If an interrupt has begun, stop waits for it and returns true.
func (i *interrupter) stop() (interrupted bool) {
	if i.unwatch == nil {
		return false
	}

	unwatch := i.unwatch
	i.unwatch = nil
	defer i.watched.release()

	interrupted = !unwatch()
	if interrupted {
		<-i.finished
	}

	i.setWrites(false)
	return interrupted
}

// watchedContext stands for a caller's context in context.AfterFunc. If that context has a Done channel
// of its own making, AfterFunc starts a goroutine, which can outlive the call. It must not reach the
// caller's context then, because web frameworks reuse theirs.
type watchedContext struct {
	e    *Engine
	done <-chan struct{}
	mu   struct {
		sync.Mutex
		values context.Context
	}
}

func newWatchedContext(ctx context.Context, e *Engine) *watchedContext {
	w := &watchedContext{e: e, done: ctx.Done()}
	w.mu.values = ctx
	return w
}

func (w *watchedContext) release() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.mu.values = context.Background()
}

func (*watchedContext) Deadline() (time.Time, bool) { return time.Time{}, false }
func (w *watchedContext) Done() <-chan struct{}     { return w.done }

func (w *watchedContext) Err() error {
	select {
	case <-w.done:
		return context.Canceled
	default:
		return nil
	}
}

// Value lets AfterFunc find a context of the standard library, for which it needs no goroutine.
func (w *watchedContext) Value(key any) (value any) {
	w.mu.Lock()
	defer w.mu.Unlock()
	_ = w.e.catch("Context.Value", func() error { value = w.mu.values.Value(key); return nil })
	return value
}
