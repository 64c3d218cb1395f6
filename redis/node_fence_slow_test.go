package redis

import (
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/memnet"
	"github.com/fdengine/fullduplex/internal/testrig/scripted"
)

// A dial that times out because it has waited for another's fences says nothing about the server. The
// slower handshake for suspected proxies would never fit this DialTimeout.
func TestManyFencesFitATightDialTimeout(t *testing.T) {
	const conns = 16
	server := scripted.Options{ClientAddrs: true, Script: func(_ *scripted.ServerConn, req scripted.Request) scripted.Action {
		return scripted.Action{DropAfter: req.Token() == "cut"}
	}}
	bubble(t, server, Options{DialTimeout: 500 * time.Millisecond}, func(t *testing.T, r *rig) {
		r.net.OnDial = func(_ int, c, _ *memnet.Conn) error {
			c.In().Delay(300 * time.Millisecond)
			return nil
		}
		for _, key := range []string{"cut", "kept"} {
			var callers sync.WaitGroup
			for range conns {
				callers.Go(func() {
					if c, err := r.Lend(bg); assert.NoError(t, err) {
						defer c.Close()
						assert.Equal(t, key == "kept", c.Do(bg, Get(key)) == nil)
					}
				})
			}
			callers.Wait()
		}
		require.NoError(t, r.Do(bg, Get("shared").FailFast()))
		require.Zero(t, r.Stats().Handshake.Downgrades)
	})
}
