package redis

import (
	"context"
	"reflect"
	"sync"
	"sync/atomic"

	"github.com/fdengine/fullduplex/fdengine"
)

// stream returns a Stream whose commands pass through the interceptors of h. They run in the
// fdengine.Stream.Trace hook, which cannot reject a command. The hook therefore only records an
// interceptor's error. The function that selects the command's engine runs next, and returns that
// error.
func (h *hooks) stream() *fdengine.Stream {
	var refused refusals
	var slot atomic.Int32
	s := h.core.backend.stream()
	if h.untraced != nil {
		s = fdengine.NewStream(func(ctx context.Context, cmd fdengine.Command) (*fdengine.Engine, error) {
			if err := refused.of(cmd); err != nil {
				return nil, err
			}
			return h.core.backend.streamEngine(ctx, cmd, &slot)
		})
	}
	s.Trace(func(ctx context.Context, cmd fdengine.Command) (context.Context, func(error)) {
		call := h.newCall(cmd)
		// A background context may come from TrySubmit, which must not block.
		call.async, call.noWait = true, ctx == context.Background()
		record := h.core.begin(cmd)
		ctx, err := call.begin(ctx, &record)
		if err != nil {
			if e, ok := err.(*fdengine.CallError); ok && e.Class == nil {
				err = e.Cause // unwrap the error, because the Stream wraps it in a CallError again
			}
			return ctx, refused.add(cmd, err)
		}
		return ctx, call.end
	})
	return s
}

// refusals holds the errors of a Stream's calls that an interceptor refused, until those calls
// finish. It is keyed by command. Custom commands that are not pointers can share a key, so entries
// are reference-counted. A call that shares its key with a refused one may then be refused too, but
// a refused call is never sent.
type refusals struct {
	mu    sync.Mutex
	byCmd map[any]refusal // keyed by identityOf(cmd)
}

type refusal struct {
	err   error
	calls int
}

// add records a refusal and returns the function that removes it.
func (r *refusals) add(cmd fdengine.Command, err error) (end func(error)) {
	id := identityOf(cmd)
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.byCmd == nil {
		r.byCmd = map[any]refusal{}
	}
	r.byCmd[id] = refusal{err, r.byCmd[id].calls + 1}
	return func(error) {
		r.mu.Lock()
		defer r.mu.Unlock()
		if left := r.byCmd[id]; left.calls > 1 {
			r.byCmd[id] = refusal{left.err, left.calls - 1}
		} else {
			delete(r.byCmd, id)
		}
	}
}

// of returns the error that cmd was refused with, or nil.
func (r *refusals) of(cmd fdengine.Command) error {
	id := identityOf(cmd)
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.byCmd[id].err
}

// identityOf returns a map key for cmd: the command itself, or its type if it is not comparable.
func identityOf(cmd fdengine.Command) any {
	if v := reflect.ValueOf(cmd); v.IsValid() && !v.Comparable() {
		return v.Type()
	}
	return cmd
}
