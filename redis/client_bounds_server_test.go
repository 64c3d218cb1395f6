package redis

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/carry"
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
)

func TestByteLimitsHoldWhileServerIsPaused(t *testing.T) {
	t.Parallel()
	s := start(t, testserver.RedisOptions{})
	const room, size = 1 << 20, 64 << 10
	c := connect(t, Options{Addr: s.Addr(), Engine: fdengine.Options{
		WindowBytes: room, QueueBytes: room, ReadTimeout: time.Minute, WriteTimeout: time.Minute,
	}})
	do(t, c, Echo("connected"))
	s.Stop()
	value := make([]byte, size)
	var outs []*outcome
	for i := 0; ; i++ {
		out := newOutcome()
		err := c.TrySubmit(Set(fmt.Sprintf("k%d", i), value), out)
		if err != nil {
			require.ErrorIs(t, err, fdengine.ErrQueueFull)
			require.Equal(t, carry.NotSent, fdengine.FateOf(err))
			break
		}
		outs = append(outs, out)
		require.LessOrEqual(t, i*size, 2*room, "it must be full at some time")
	}
	st := c.Stats().Engine
	require.LessOrEqual(t, st.QueueBytes+st.InFlightBytes, 2*room)
	require.LessOrEqual(t, st.InFlightBytes, room)
	require.Greater(t, len(outs), room/size, "the queue takes some beside the window")
	s.Cont()
	for _, out := range outs {
		<-out.done
		require.NoError(t, out.err)
	}
	require.Equal(t, len(outs), s.Int("DBSIZE"))
	require.EqualValues(t, 1, c.Stats().Pool.Dials)
}

// The server closes the connection in the middle of any request that exceeds its query buffer
// limit.
func TestOversizedRequestFailsWithoutBlockingOthers(t *testing.T) {
	// Not parallel: under the race detector, its large buffers stall the other tests.
	s := start(t, testserver.RedisOptions{Args: []string{"--client-query-buffer-limit", "1mb"}})
	c := connect(t, Options{Addr: s.Addr(), Engine: fdengine.Options{MaxOutage: 30 * time.Second}})
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	large := make(chan error, 1)
	go func() { large <- c.Do(ctx, Build("SET").Arg("large").Arg(strings.Repeat("x", 48<<20))) }()
	for i := range 20 {
		require.NoError(t, c.Do(ctx, Build("SET").Arg("small").ArgInt(int64(i))))
	}
	err := <-large
	require.ErrorIs(t, err, fdengine.ErrPoisoned)
	require.Equal(t, carry.NotSent, fdengine.FateOf(err), "%v", err)
	require.Equal(t, "19", s.Text("GET", "small"))
	require.Empty(t, s.Text("GET", "large"))
}
