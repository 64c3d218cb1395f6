package batchhook

import (
	"errors"

	"github.com/fdengine/fullduplex/fdengine"
)

// Closed wraps e, whose Class is fdengine.ErrClosed, so that its text names the producer and not the engine.
func Closed(e *fdengine.CallError) error { return closedError{e} }

type closedError struct{ call *fdengine.CallError }

var errProducerClosed = errors.New("producer closed")

func (e closedError) Error() string {
	named := *e.call
	named.Class = errProducerClosed
	return named.Error()
}

func (e closedError) Unwrap() error { return e.call }
