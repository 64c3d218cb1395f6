package fdengine_test

import (
	"context"
	"errors"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/echo"
)

// cancelling cancels its caller as the reply arrives, so that two events race to wake it.
type cancelling struct {
	echo.Cmd
	cancel context.CancelFunc
}

func (c *cancelling) DecodeReply(r fdengine.Reply) error {
	c.cancel()
	return c.Cmd.DecodeReply(r)
}

// A caller that stayed in the count of woken ones would block every later small batch.
func TestTheWriterDoesNotWaitForCallersThatHaveLeft(t *testing.T) {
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
