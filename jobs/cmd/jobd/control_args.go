package main

import (
	"context"
	"errors"

	"github.com/fdengine/fullduplex/jobs"
	"github.com/fdengine/fullduplex/jobs/internal/manage"
)

var errNoSuchJob = errors.New("no such job; its retention may have passed (see jobd retention get)")

// argChange is a [manage.ArgChange] that still needs its client.
type argChange struct {
	past     string // the verb to print for each success, such as "paused"
	apply    func(*jobs.Client, context.Context, string) error
	anyOrder bool
}

// action returns the body of a command that only runs applyAll.
func (c argChange) action(s std) clientAction {
	return func(ctx context.Context, client *jobs.Client, args []string) error {
		_, err := c.applyAll(ctx, s, client, args)
		return err
	}
}

func (c argChange) applyAll(ctx context.Context, s std, client *jobs.Client, args []string) (changed []string, _ error) {
	apply := func(ctx context.Context, arg string) error {
		err := c.apply(client, ctx, arg)
		if errors.Is(err, jobs.ErrNotFound) {
			return errNoSuchJob
		}
		return err
	}
	return manage.ArgChange{Apply: apply, Report: manage.PrintVerb(s.out, c.past), AnyOrder: c.anyOrder}.ApplyAll(ctx, args)
}
