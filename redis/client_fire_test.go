package redis

import (
	"bytes"
	"context"
	"errors"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/reuse"
	"github.com/fdengine/fullduplex/internal/testrig/scripted"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
	"github.com/fdengine/fullduplex/redis/internal/command"
)

func TestFireCopiesItsCommandAndCountsEachOutcome(t *testing.T) {
	t.Parallel()
	s := start(t, testserver.RedisOptions{})
	c := connect(t, Options{Addr: s.Addr()})
	shared := Incr("n")
	var all sync.WaitGroup
	for range 100 {
		all.Go(func() { _ = c.Fire(shared) })
	}
	all.Wait()
	large := bytes.Repeat([]byte("x"), 2*command.LargeFrom)
	require.NoError(t, c.Fire(shared.Reset("SET").Arg("large").ArgBytes(large)))
	reuse.Overwrite(large)
	require.NoError(t, c.Fire(shared.Reset("INCR").Arg("large")))
	require.NoError(t, c.Fire(NewCmd("SET", "n", 0, "NX")))
	require.ErrorIs(t, c.Fire(NewCmd("BLPOP", "l", 0)), ErrNotShared)
	require.ErrorIs(t, c.Fire(nil), fdengine.ErrNotSent)
	require.ErrorIs(t, c.Fire(new(Cmd)), fdengine.ErrNotSent)
	_, err := c.Shutdown(bg)
	require.NoError(t, err)
	require.ErrorIs(t, c.Fire(Incr("n")), fdengine.ErrClosed)
	require.Equal(t, FireStats{Calls: 107, Succeeded: 102, Failed: 1, Dropped: 4}, c.Stats().Fire)
	require.Equal(t, 100, s.Int("GET", "n"))
	require.Equal(t, strings.Repeat("x", len(large)), s.Text("GET", "large"))
}

func TestFireDropsDuringOutageAndResumesAfterIt(t *testing.T) {
	var up atomic.Pointer[rig]
	dial := func(ctx context.Context, network, addr string) (net.Conn, error) {
		if r := up.Load(); r != nil {
			return r.net.Dial(ctx, network, addr)
		}
		return nil, errors.New("refused")
	}
	bubble(t, scripted.Options{}, Options{DialFunc: dial}, func(t *testing.T, r *rig) {
		began := time.Now()
		for range 50 {
			_ = r.Fire(Incr("n"))
			synctest.Wait()
		}
		require.Zero(t, time.Since(began))
		require.Equal(t, FireStats{Calls: 50, Dropped: 49}, r.Stats().Fire)
		time.Sleep(time.Hour)
		up.Store(r)
		require.NoError(t, r.Fire(Incr("n")))
		time.Sleep(time.Second)
		require.Equal(t, FireStats{Calls: 51, Dropped: 50, Succeeded: 1}, r.Stats().Fire)
	})
}

func TestFireDoesNotBlockOnFullQueue(t *testing.T) {
	bubble(t, scripted.Options{}, Options{Engine: fdengine.Options{Window: 1, Queue: 1}}, func(t *testing.T, r *rig) {
		require.NoError(t, r.Ping(bg))
		r.server.FreezeExec(true)
		for range 2 {
			synctest.Wait()
			require.NoError(t, r.Fire(Incr("n")))
		}
		require.ErrorIs(t, r.Fire(Incr("n")), fdengine.ErrQueueFull)
		require.NoError(t, r.Close())
		<-r.Done()
		require.Equal(t, FireStats{Calls: 3, Dropped: 2, Maybe: 1}, r.Stats().Fire)
	})
}

// An idle client does not redial, so the server may have recovered since the last failed dial. Fire
// must not drop commands because of that old failure.
func TestFireLosesNothingOfABurstLongAfterAnOutage(t *testing.T) {
	var up atomic.Pointer[rig]
	dial := func(ctx context.Context, network, addr string) (net.Conn, error) {
		if r := up.Load(); r != nil {
			return r.net.Dial(ctx, network, addr)
		}
		return nil, errors.New("refused")
	}
	bubble(t, scripted.Options{}, Options{DialFunc: dial}, func(t *testing.T, r *rig) {
		_ = r.Fire(Incr("n"))
		time.Sleep(time.Minute)
		up.Store(r)
		for range 200 {
			require.NoError(t, r.Fire(Incr("n")))
		}
		time.Sleep(time.Second)
		require.Equal(t, FireStats{Calls: 201, Dropped: 1, Succeeded: 200}, r.Stats().Fire)
	})
}
