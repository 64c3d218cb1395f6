package cluster_test

import (
	"context"
	"fmt"
	"net"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/carry"
	"github.com/fdengine/fullduplex/cluster"
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/memnet"
	"github.com/fdengine/fullduplex/internal/scripted"
)

type counter struct{ events atomic.Int64 }

func (c *counter) Observe(fdengine.Event) { c.events.Add(1) }

// frontEnd runs f in a bubble with an engine behind a Breaker, whose dials fail with *dial unless
// that is nil, and a function that makes one call with a second to wait.
func frontEnd(t *testing.T, f func(t *testing.T, dial *atomic.Pointer[error], call func(*scripted.Cmd) error)) {
	synctest.Test(t, func(t *testing.T) {
		var broken atomic.Pointer[error]
		network := &memnet.Network{}
		listener, err := network.Listen("server")
		require.NoError(t, err)
		server := scripted.New(scripted.Options{})
		go server.Serve(listener)
		leaser := scripted.NewLeaser(func(ctx context.Context) (net.Conn, error) {
			if err := broken.Load(); err != nil {
				return nil, *err
			}
			return network.Dial(ctx, "mem", "server")
		})
		next := &counter{}
		b := &cluster.Breaker{Next: next}
		e, err := fdengine.New(fdengine.Options{Protocol: scripted.NewProtocol, Leaser: leaser, Gate: b.Gate, Observer: b})
		require.NoError(t, err)
		defer func() { // also when f failed, so that the bubble says why
			_ = e.Close()
			<-e.Done()
			leaser.Close()
			_ = server.Close()
		}()
		f(t, &broken, func(cmd *scripted.Cmd) error {
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			return e.Do(ctx, cmd)
		})
		require.Positive(t, next.events.Load())
	})
}

func TestAFrontEndFailsFastInAnOutageAndRecovers(t *testing.T) {
	frontEnd(t, func(t *testing.T, dial *atomic.Pointer[error], call func(*scripted.Cmd) error) {
		election := fmt.Errorf("%w: election", cluster.ErrClusterNotReady)
		dial.Store(&election)
		require.ErrorIs(t, call(&scripted.Cmd{Token: "early"}), context.DeadlineExceeded, "it waits, in vain")
		waited, atOnce := 0, 0
		for began := time.Now(); time.Since(began) < 20*time.Second; time.Sleep(10 * time.Millisecond) {
			before := time.Now()
			err := call(&scripted.Cmd{Token: "during"})
			require.ErrorIs(t, err, cluster.ErrClusterNotReady)
			require.ErrorIs(t, err, fdengine.ErrUnavailable)
			require.Equal(t, carry.NotSent, fdengine.FateOf(err))
			if time.Since(before) == 0 {
				atOnce++
			} else {
				waited++
			}
		}
		require.Positive(t, waited)
		require.LessOrEqual(t, waited, 12, "one passes a second, and waits for one")
		require.Greater(t, atOnce, 500)
		dial.Store(nil)
		time.Sleep(time.Second)
		require.NoError(t, call(&scripted.Cmd{Token: "after"}))
		synctest.Wait() // events are asynchronous: the reply can overtake the one that closes the breaker
		for range 100 {
			require.NoError(t, call(&scripted.Cmd{Token: "after"}))
		}
	})
}

// A breaker elsewhere stayed open for good, since the one call that was to try never reported back.
func TestACommandThatPassesAndPanicsDoesNotKeepTheBreakerOpen(t *testing.T) {
	frontEnd(t, func(t *testing.T, dial *atomic.Pointer[error], call func(*scripted.Cmd) error) {
		refused := fmt.Errorf("connection refused")
		dial.Store(&refused)
		for range 4 {
			require.Error(t, call(&scripted.Cmd{Token: "early"}))
		}
		time.Sleep(time.Second)
		require.ErrorContains(t, call(&scripted.Cmd{Token: "bad", EncodePanic: "boom"}), "boom")
		err := call(&scripted.Cmd{Token: "next"})
		require.ErrorIs(t, err, fdengine.ErrUnavailable)
		require.ErrorIs(t, err, refused)
		require.NotErrorIs(t, err, context.DeadlineExceeded)
		dial.Store(nil)
		time.Sleep(time.Second)
		require.NoError(t, call(&scripted.Cmd{Token: "good"}))
	})
}
