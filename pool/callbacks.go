package pool

import (
	"github.com/fdengine/fullduplex/internal/goroutine"
	"github.com/fdengine/fullduplex/panics"
)

// Other calls wait for the user code that the pool runs, so that code must not wait for them. The
// functions below mark it, which lets a client refuse or shorten such a wait.

// isolateCallback is panics.Isolate for a callback.
func isolateCallback(name string, f func() error) error {
	return panics.Isolate(name, func() error { return runCallback(f) })
}

// catchCallback is panics.Catch for a callback.
func catchCallback(name string, f func() error) error {
	return panics.Catch(name, func() error { return runCallback(f) })
}

func runCallback(f func() error) (err error) {
	goroutine.Callback(func() { err = f() })
	return err
}
