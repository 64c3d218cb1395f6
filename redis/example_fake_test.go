package redis_test

import (
	"fmt"
	"io"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/redis"
)

// A test double can return an error with each fate.
func Example_fakeErrors() {
	notSent := &fdengine.CallError{Fate: fdengine.NotSent, Class: fdengine.ErrUnavailable}
	inDoubt := &fdengine.CallError{Fate: fdengine.MaybeExecuted, Cause: io.EOF}
	refused := &fdengine.CallError{Fate: fdengine.Answered, Cause: &redis.ServerError{Code: "OOM"}}

	fmt.Printf("%v, %v, %v\n", fdengine.FateOf(notSent), fdengine.FateOf(inDoubt), fdengine.FateOf(refused))
	// Output: not sent, maybe executed, answered
}
