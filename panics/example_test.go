package panics_test

import (
	"errors"
	"fmt"
	"runtime"

	"github.com/fdengine/fullduplex/panics"
)

func ExampleCatch() {
	err := panics.Catch("OnPush", func() error { panic("unknown message") })
	if p, ok := errors.AsType[*panics.Error](err); ok {
		fmt.Println(p.Boundary, "failed:", p.Value)
	}
	// Output: OnPush failed: unknown message
}

// Unlike Catch, Isolate also survives a callback that exits its goroutine.
func ExampleIsolate() {
	err := panics.Isolate("Handshake", func() error {
		runtime.Goexit()
		return nil
	})
	fmt.Println(err)
	// Output: panic in Handshake: runtime.Goexit called
}
