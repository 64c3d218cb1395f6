package fdengine_test

import (
	"context"
	"net"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/carry"
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/scripted"
	"github.com/fdengine/fullduplex/pool"
)

// slowPut is a Leaser whose Put waits until resume is closed.
type slowPut struct {
	*scripted.Leaser
	resume chan struct{}
}

func (l slowPut) Put(c *pool.Conn) {
	<-l.resume
	l.Leaser.Put(c)
}

// An engine whose Shutdown has drained it can no longer dial, so it must not adopt a command.
func TestRedirectToDrainedEngineFailsAtOnce(t *testing.T) {
	var p *pair
	var l slowPut
	l.Leaser = scripted.NewLeaser(func(ctx context.Context) (net.Conn, error) { return p.b.net.Dial(ctx, "mem", "server") })
	moved := script{"m": always(scripted.Refuse("MOVED 7 b:1"))}
	twoEngines(t, setup{Server: moved.options()}, setup{Engine: fdengine.Options{Leaser: &l}}, func(t *testing.T, both *pair) {
		p, l.resume = both, make(chan struct{})
		defer l.Close()
		defer synctest.Wait()
		defer close(l.resume)
		require.NoError(t, p.b.Ping(bg))
		go func() { _, _ = p.b.Shutdown(bg) }()
		synctest.Wait()
		o, m := &outcomes{}, scripted.Echo("m")
		submitAll(t, p.a, o, m)
		synctest.Wait()
		failed(t, o, m, carry.NotSent, fdengine.ErrClosed)
		require.Zero(t, p.b.Stats().LeaseErrors)
	})
}
