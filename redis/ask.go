package redis

import (
	"context"
	"errors"

	"github.com/fdengine/fullduplex/fdengine"
)

// Doer sends a command and waits for its reply, as a Client, a Stream and a Conn do.
type Doer interface {
	Do(ctx context.Context, cmd fdengine.Command) error
}

// Ask sends cmd, waits, and returns the reply as read reads it, which is a method of Cmd or a
// function such as Struct:
//
//	name, err := redis.Ask(ctx, c, redis.Get("name"), (*redis.Cmd).Text)
//
// The error is that of Do or of read: Nil for a null, which is also what Do says when a conditional
// write has written nothing; read as a Bool that is false. fdengine.FateOf is Answered for all that
// read says.
func Ask[T any](ctx context.Context, d Doer, cmd *Cmd, read func(*Cmd) (T, error)) (v T, err error) {
	if err = d.Do(ctx, cmd); err != nil && !errors.Is(err, Nil) {
		return v, err
	}
	if v, err = read(cmd); fdengine.FateOf(err) != fdengine.Answered {
		err = &fdengine.CallError{Fate: fdengine.Answered, Cause: err}
	}
	return v, err
}
