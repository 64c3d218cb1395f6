package fdengine_test

import (
	"bytes"
	"context"
	"errors"
	"math/rand/v2"
	"runtime"
	"runtime/debug"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/sizedpool"
	"github.com/fdengine/fullduplex/internal/testrig/echo"
	"github.com/fdengine/fullduplex/internal/testrig/faults/tally"
	"github.com/fdengine/fullduplex/pool"
)

func echoEngine(t *testing.T, s *echo.Server, o fdengine.Options) *fdengine.Engine {
	p, err := pool.New(pool.Options{Addr: s.Addr()})
	require.NoError(t, err)
	o.Protocol = echo.NewProtocol
	o.Leaser = p
	o.ReadTimeout = time.Minute
	o.WriteTimeout = time.Minute
	e, err := fdengine.New(o)
	require.NoError(t, err)
	t.Cleanup(func() {
		_ = e.Close()
		<-e.Done()
		_ = p.Close()
		<-p.Done()
	})
	return e
}

func needsStablePools(t *testing.T) {
	if info, _ := debug.ReadBuildInfo(); slices.Contains(info.Settings, debug.BuildSetting{Key: "-race", Value: "true"}) {
		t.Skip("sync.Pool drops items at random under the race detector")
	}
}

// Small requests must not allocate after a large one, even if a garbage collection has emptied the
// buffer pools while the size hint is still large.
func TestSmallAfterLargeAndGCDoesNotAllocate(t *testing.T) {
	needsStablePools(t)
	for _, size := range []int{100 << 10, 900 << 10} {
		e, small := echoEngine(t, echo.Start(t), fdengine.Options{}), &echo.Cmd{Value: make([]byte, 10)}
		require.NoError(t, e.Do(bg, &echo.Cmd{Value: make([]byte, size)}))
		require.NoError(t, e.Do(bg, small))
		runtime.GC()
		runtime.GC()
		require.Zero(t, testing.AllocsPerRun(200, func() {
			if err := e.Do(bg, small); err != nil {
				t.Fatal(err)
			}
		}), size)
	}
}

func TestRepeatedLargeValuesAllocateNothing(t *testing.T) {
	needsStablePools(t)
	defer debug.SetGCPercent(debug.SetGCPercent(-1))
	e := echoEngine(t, echo.Start(t), fdengine.Options{})
	var cmds []*echo.Cmd
	for _, size := range []int{3 << 20, 10, 100 << 10, 10} {
		cmds = append(cmds, &echo.Cmd{Value: make([]byte, size)})
	}
	require.Zero(t, testing.AllocsPerRun(50, func() {
		for _, cmd := range cmds {
			if err := e.Do(bg, cmd); err != nil {
				t.Fatal(err)
			}
		}
	}))
}

// capacityCmd is a command that records the capacity of the buffer passed to AppendRequest.
type capacityCmd struct {
	echo.Cmd
	got int
}

func (c *capacityCmd) AppendRequest(dst []byte) ([]byte, error) {
	c.got = cap(dst)
	return c.Cmd.AppendRequest(dst)
}

func TestSmallRequestsHoldNoLargeBuffer(t *testing.T) {
	var held []int
	e := echoEngine(t, echo.Start(t), fdengine.Options{OnReply: func(request []byte) {
		if len(request) < 100 {
			held = append(held, cap(request))
		}
	}})
	large, small := &echo.Cmd{Value: make([]byte, 1<<20)}, &capacityCmd{}
	require.NoError(t, e.DoBatch(bg, slices.Repeat([]fdengine.Command{large}, 8), nil))
	require.NoError(t, e.DoBatch(bg, slices.Repeat([]fdengine.Command{small}, 2000), nil))
	require.Less(t, slices.Max(held), 32<<10)
	require.Less(t, small.got, 32<<10, "encoding still borrows a large buffer")
}

// The buffer of a canceled call must not be reused while the engine still needs it. Each value
// repeats one byte, so early reuse shows as a request with mixed bytes.
func TestCanceledCallsNeverShareBuffer(t *testing.T) {
	o := fdengine.Options{QueueBytes: 1 << 20, WindowBytes: 1 << 20, OnReply: func(request []byte) {
		value := request[echo.Header:]
		assert.Equal(t, len(value), bytes.Count(value, value[:1]))
	}}
	engines := []*fdengine.Engine{echoEngine(t, echo.Start(t), o), echoEngine(t, echo.Start(t), o)}
	var callers sync.WaitGroup
	for id := range 8 {
		callers.Go(func() {
			value := bytes.Repeat([]byte{byte(id)}, 600<<10)
			for i := range tally.Count(12, 60) {
				ctx, cancel := context.WithCancel(bg)
				if i%3 > 0 {
					time.AfterFunc(rand.N(2*time.Millisecond), cancel)
				}
				err := engines[i%2].Do(ctx, &echo.Cmd{Value: value[:len(value)>>rand.N(8)]})
				if i%3 == 0 || !errors.Is(err, context.Canceled) {
					assert.NoError(t, err)
				}
				cancel()
			}
		})
	}
	callers.Wait()
	for _, e := range engines {
		require.Zero(t, e.Stats().Cuts)
	}
}

// No way to submit allocates for each command.
func TestCommandsAllocateNothing(t *testing.T) {
	needsStablePools(t)
	defer debug.SetGCPercent(debug.SetGCPercent(-1))
	e := echoEngine(t, echo.Start(t), fdengine.Options{})
	cmd := &echo.Cmd{Value: make([]byte, 10)}
	batch := []fdengine.Command{cmd, cmd, &echo.Cmd{Value: make([]byte, 3<<10)}}
	outcome := make(chan error, 1)
	var done fdengine.Completion = fdengine.CompletionFunc(func(_ fdengine.Command, err error) { outcome <- err })

	for name, send := range map[string]func() error{
		"Do":      func() error { return e.Do(bg, cmd) },
		"DoBatch": func() error { return e.DoBatch(bg, batch, nil) },
		"Submit": func() error {
			if err := e.Submit(bg, cmd, done); err != nil {
				return err
			}
			return <-outcome
		},
	} {
		require.Zero(t, testing.AllocsPerRun(200, func() {
			if err := send(); err != nil {
				t.Fatal(err)
			}
		}), name)
	}
}

func TestSubmitAllAllocatesNothingPerCommand(t *testing.T) {
	cmds := slices.Values(make([]emptyCmd, 1000))
	require.Less(t, testing.AllocsPerRun(1, func() {
		for range fdengine.SubmitAll(bg, completesAtOnce{}, cmds) {
		}
	}), 20.0)
}

type completesAtOnce struct{}

func (completesAtOnce) Submit(_ context.Context, cmd fdengine.Command, done fdengine.Completion) error {
	done.Complete(cmd, nil)
	return nil
}

// The pools are shared with the whole module, so a buffer that a call has borrowed must not be in any.
func TestBorrowedBufferIsInNoOtherPool(t *testing.T) {
	bubble(t, setup{}, func(t *testing.T, r *rig) {
		for _, size := range []int{64, 30 << 10, 30 << 10} {
			require.NoError(t, r.Do(bg, requestOfSize("c", size)))
		}
		for size := 8; size <= 256; size += 8 {
			require.Less(t, cap(sizedpool.Tight(size).B), 2*size)
		}
	})
}
