package redis

import (
	"context"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/fdengine"
)

// countdown is a Completion that decrements its WaitGroup for each command, and fails the test on
// an error.
type countdown struct {
	sync.WaitGroup
	t *testing.T
}

func (c *countdown) Complete(_ fdengine.Command, err error) {
	if err != nil {
		c.t.Error(err)
	}
	c.Done()
}

func TestNoAllocationPerCommandOnAnySendPath(t *testing.T) {
	if testing.Short() {
		t.Skip("-short: sends many commands")
	}
	if raceEnabled() {
		t.Skip("the race detector makes sync.Pool forget: run without -race (make test does both)")
	}
	c, ctx := nullServerClient(t), context.Background()
	cancellable, cancel := context.WithCancel(ctx)
	defer cancel()
	const n = 1000
	small, large := Set("key", make([]byte, 64)), Set("key", make([]byte, 64<<10))
	cmds := make([]*Cmd, n)
	errs := make([]error, n)
	done := &countdown{t: t}
	for i := range cmds {
		cmds[i] = Set("key", make([]byte, 64))
	}
	one := func(ctx context.Context, cmd *Cmd) func() {
		return func() {
			for range n {
				if err := c.Do(ctx, cmd); err != nil {
					t.Error(err)
				}
			}
		}
	}
	for name, send := range map[string]func(){
		"Do": one(ctx, small), "Do, a large one": one(ctx, large), "Do, a large one with a context that may end": one(cancellable, large),
		"DoBatch": func() { require.NoError(t, c.DoBatch(ctx, cmds, errs)) },
		"Submit": func() {
			done.Add(n)
			for _, cmd := range cmds {
				if err := c.Submit(ctx, cmd, done); err != nil {
					t.Error(err)
				}
			}
			done.Wait()
		},
	} {
		// The limit is above zero because a garbage collection may empty a sync.Pool.
		require.Less(t, testing.AllocsPerRun(sized(4, 20), send)/n, 0.02, name)
	}
	require.Less(t, testing.AllocsPerRun(sized(4, 20), one(cancellable, small))/n, 3.02, "a lone caller watches its context")
}

func TestConcurrentCallersShareWrites(t *testing.T) {
	c := nullServerClient(t)
	before := c.Stats().Engine
	var wg sync.WaitGroup
	for range 64 {
		wg.Go(func() {
			cmd := Set("key", make([]byte, 64))
			for range sized(50, 500) {
				if err := c.Do(context.Background(), cmd); err != nil {
					t.Error(err)
				}
			}
		})
	}
	wg.Wait()
	after := c.Stats().Engine
	require.GreaterOrEqual(t, float64(after.Sent-before.Sent)/float64(after.Writes-before.Writes), 8.0, "commands per write")
}
