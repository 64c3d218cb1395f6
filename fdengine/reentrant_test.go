package fdengine_test

import (
	"context"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/carry"
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/memnet"
	"github.com/fdengine/fullduplex/internal/testrig/scripted"
	"github.com/fdengine/fullduplex/pool"
)

// A call from the pool's OnConnect hook must fail with ErrReentrant. Otherwise it would wait for
// the connection that the hook is setting up.
func TestCallFromOnConnectIsReentrant(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server := scripted.New(scripted.Options{})
		network := new(memnet.Network)
		l, err := network.Listen("server")
		require.NoError(t, err)
		server.Serve(l)
		var e *fdengine.Engine
		var fromHook, fromBatch error
		p, err := pool.New(pool.Options{
			Addr: "server", Network: "mem", DialFunc: network.Dial,
			OnConnect: func(ctx context.Context, _ *pool.Conn) error {
				fromHook = e.Do(ctx, scripted.Echo("inside"))
				fromBatch = e.DoBatch(ctx, []fdengine.Command{scripted.Echo("b")}, nil)
				return nil
			},
		})
		require.NoError(t, err)
		e, err = fdengine.New(fdengine.Options{Protocol: scripted.NewProtocol, Leaser: p})
		require.NoError(t, err)
		require.Zero(t, took(func() { require.NoError(t, e.Do(bg, scripted.Echo("outside"))) }))
		failsAs(t, fromHook, carry.NotSent, fdengine.ErrReentrant)
		failsAs(t, fromBatch, carry.NotSent, fdengine.ErrReentrant)
		require.NoError(t, e.Close())
		<-e.Done()
		require.NoError(t, p.Close())
		<-p.Done()
		require.NoError(t, server.Close())
	})
}

// dialingLeaser takes every context for that of one of its dials.
type dialingLeaser struct{ *scripted.Leaser }

func (*dialingLeaser) Dialing(context.Context) bool { return true }

// A connect hook may call an engine that has a connection already.
func TestCallFromAConnectHookNeedsAConnection(t *testing.T) {
	leaser := new(dialingLeaser)
	bubble(t, setup{Engine: fdengine.Options{Leaser: leaser}, NoStart: true}, func(t *testing.T, r *rig) {
		leaser.Leaser = r.leaser
		failsAs(t, r.DoBatch(t.Context(), replayBatch(2), nil), carry.NotSent, fdengine.ErrReentrant)

		r.listen()
		require.NoError(t, r.Ping(bg))
		r.conn(0).In().Delay(ms)
		require.NoError(t, r.DoBatch(t.Context(), replayBatch(2), nil))
	})
}
