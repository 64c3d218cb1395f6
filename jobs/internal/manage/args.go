package manage

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"sync"

	"github.com/fdengine/fullduplex/jobs/internal/text"
)

// argsAtOnce is how many changes share a round trip if their order does not matter.
const argsAtOnce = 1000

// ArgChange is what a command does to each job or queue that its arguments name.
type ArgChange struct {
	Apply func(ctx context.Context, arg string) error
	// Report is called for each success, in the order of the arguments.
	Report func(arg string)
	// AnyOrder lets the changes run concurrently. It must not be set if their order decides that of the jobs.
	AnyOrder bool
}

// PrintVerb returns a Report that prints lines such as "paused mail".
func PrintVerb(w io.Writer, past string) func(string) {
	return func(arg string) { fmt.Fprintln(w, past, text.Terminal(arg)) }
}

// ApplyAll changes every argument, even after an error, and returns those that it has changed.
func (c ArgChange) ApplyAll(ctx context.Context, args []string) (changed []string, _ error) {
	atOnce := 1
	if c.AnyOrder {
		atOnce = argsAtOnce
	}

	var errs []error
	for group := range slices.Chunk(args, atOnce) {
		for i, err := range c.applyTogether(ctx, group) {
			if err != nil {
				errs = append(errs, fmt.Errorf("%s: %w", text.Terminal(group[i]), err))
				continue
			}
			changed = append(changed, group[i])
			c.Report(group[i])
		}
	}
	return changed, errors.Join(errs...)
}

// applyTogether changes different arguments concurrently, and the repeats of one in their order.
func (c ArgChange) applyTogether(ctx context.Context, args []string) []error {
	positions := map[string][]int{}
	for i, arg := range args {
		positions[arg] = append(positions[arg], i)
	}

	errs := make([]error, len(args))
	var wg sync.WaitGroup
	for arg, repeats := range positions {
		wg.Go(func() {
			for _, i := range repeats {
				errs[i] = c.Apply(ctx, arg)
			}
		})
	}
	wg.Wait()
	return errs
}
