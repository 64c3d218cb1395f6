package node

import (
	"context"
	"reflect"

	"github.com/hashicorp/raft"
)

// abortOn makes f.Error return once done is closed, and reports whether Raft accepted the request.
// Raft abandons queued futures at shutdown, and its timeouts bound only the enqueueing. Its futures
// have a ShutdownCh field for this purpose, but their types are unexported, so abortOn uses
// reflection. A test checks that the field exists.
func abortOn(done chan struct{}, f raft.Future) (accepted bool) {
	v := reflect.ValueOf(f)
	if v.Kind() != reflect.Pointer { // Raft rejected the request at once, so f holds only an error
		return false
	}
	if field := v.Elem().FieldByName("ShutdownCh"); field.CanSet() {
		field.Set(reflect.ValueOf(done))
	}
	return true
}

// await waits until f completes or ctx is done.
func await(ctx context.Context, f raft.Future) error {
	done := make(chan struct{})
	defer context.AfterFunc(ctx, func() { close(done) })()
	abortOn(done, f)
	err := f.Error()
	if err != nil && ctx.Err() != nil {
		return ctx.Err()
	}
	return err
}
