package fdengine_test

import (
	"context"
	"errors"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/echo"
	"github.com/fdengine/fullduplex/internal/testrig/scripted"
)

// cancelling is a command that cancels its context in DecodeReply, so that the reply and the
// cancellation race to wake the caller.
type cancelling struct {
	echo.Cmd
	cancel context.CancelFunc
}

func (c *cancelling) DecodeReply(r fdengine.Reply) error {
	c.cancel()
	return c.Cmd.DecodeReply(r)
}

// A canceled caller must be removed from the count of woken callers. Otherwise the writer would
// wait for it before every later small batch.
func TestWriterIgnoresCanceledCallers(t *testing.T) {
	e := echoEngine(t, echo.Start(t), fdengine.Options{})
	bounded, stop := context.WithTimeout(bg, time.Minute)
	defer stop()
	for round := range 50 {
		var callers sync.WaitGroup
		for i := range round {
			callers.Go(func() {
				ctx, cancel := context.WithCancel(bounded)
				defer cancel()
				cmds := []fdengine.Command{&echo.Cmd{}, &cancelling{cancel: cancel}, &echo.Cmd{}}
				if err := e.DoBatch(ctx, cmds[:1+i%3], nil); !errors.Is(err, context.Canceled) {
					assert.NoError(t, err)
				}
			})
		}
		callers.Wait()
		require.NoError(t, e.Do(bounded, &echo.Cmd{}))
	}
}

// The writer waits while the reader delivers replies, but only for a bounded time, even if decoders
// are slow.
func TestSlowDecodersDoNotDelayWrites(t *testing.T) {
	bubble(t, setup{}, func(t *testing.T, r *rig) {
		o, slow := &outcomes{}, echoes("slow", 100, fdengine.NoRetry)
		for _, c := range slow {
			c.OnDecode = func(fdengine.Reply) { time.Sleep(time.Millisecond) }
		}
		r.together(func() { submitAll(t, r, o, slow...) })
		pass(10 * time.Millisecond)
		next := r.later(bg, scripted.Echo("next"))
		pass(10 * time.Millisecond)
		assert.Equal(t, 1, r.server.Executions("next"))
		require.NoError(t, <-next)
	})
}

// A woken caller that has not been scheduled yet delays the writer only briefly.
func TestWaitForWokenCallersIsBounded(t *testing.T) {
	bubble(t, setup{}, func(t *testing.T, r *rig) {
		require.NoError(t, r.Ping(bg))
		synctest.Wait()
		r.AddWoken(1)
		first := r.later(bg, scripted.Echo("first"))
		synctest.Wait()
		assert.Zero(t, r.server.Executions("first"), "a small batch waits")
		pass(time.Millisecond)
		second := r.later(bg, scripted.Echo("second"))
		synctest.Wait()
		assert.Equal(t, 1, r.server.Executions("second"), "a submit after the limit ends the wait")
		third := r.later(bg, scripted.Echo("third"))
		pass(5 * time.Millisecond)
		assert.Equal(t, 1, r.server.Executions("third"), "the sweeper ends it too")
		r.AddWoken(-1)
		require.NoError(t, errors.Join(<-first, <-second, <-third))
	})
}
