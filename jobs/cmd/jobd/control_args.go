package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"

	"github.com/fdengine/fullduplex/jobs"
	"github.com/fdengine/fullduplex/jobs/internal/text"
)

// argsAtOnce is how many changes share a round trip if their order does not matter.
const argsAtOnce = 1000

var errNoSuchJob = errors.New("no such job; its retention may have passed (see jobd retention get)")

// argChange is what a command does to each job or queue that its arguments name.
type argChange struct {
	past  string // the verb to print for each success, such as "paused"
	apply func(*jobs.Client, context.Context, string) error
	// anyOrder lets the changes run concurrently. It must not be set if their order decides that of the jobs.
	anyOrder bool
}

// action returns the body of a command that only runs applyAll.
func (c argChange) action(s std) clientAction {
	return func(ctx context.Context, client *jobs.Client, args []string) error {
		_, err := c.applyAll(ctx, s, client, args)
		return err
	}
}

// applyAll changes every argument, even after an error, and reports the results in the order of args.
func (c argChange) applyAll(ctx context.Context, s std, client *jobs.Client, args []string) (changed []string, _ error) {
	atOnce := 1
	if c.anyOrder {
		atOnce = argsAtOnce
	}

	var errs []error
	for group := range slices.Chunk(args, atOnce) {
		for i, err := range c.applyTogether(ctx, client, group) {
			if errors.Is(err, jobs.ErrNotFound) {
				err = errNoSuchJob
			}
			if err != nil {
				errs = append(errs, fmt.Errorf("%s: %w", text.Terminal(group[i]), err))
				continue
			}
			changed = append(changed, group[i])
			fmt.Fprintln(s.out, c.past, text.Terminal(group[i]))
		}
	}
	return changed, errors.Join(errs...)
}

// applyTogether changes different arguments concurrently, and the repeats of one in their order.
func (c argChange) applyTogether(ctx context.Context, client *jobs.Client, args []string) []error {
	positions := map[string][]int{}
	for i, arg := range args {
		positions[arg] = append(positions[arg], i)
	}

	errs := make([]error, len(args))
	var wg sync.WaitGroup
	for arg, repeats := range positions {
		wg.Go(func() {
			for _, i := range repeats {
				errs[i] = c.apply(client, ctx, arg)
			}
		})
	}
	wg.Wait()
	return errs
}
