package fdengine_test

import (
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/carry"
	"github.com/fdengine/fullduplex/internal/testrig/scripted"
)

func TestWritePanicInLargeRequestIsRetried(t *testing.T) {
	forEachCrash(t, func(t *testing.T, crash func()) {
		c := &hookConn{afterWrite: crash}
		bubble(t, setup{Wrap: firstOnly(c)}, func(t *testing.T, r *rig) {
			require.NoError(t, r.Ping(bg))
			o := &outcomes{}
			big := scripted.ReplayEcho("big")
			big.Args = []string{strings.Repeat("x", 1<<20)}
			c.armed.Store(true)
			submitAll(t, r, o, big)
			pass(20 * time.Second)
			ok(t, o, big)
			require.Equal(t, 1, r.server.Executions("big"))
		})
	})
}

// The first replies to a command of several requests may arrive while the rest is still being
// written. They must not be treated as unsolicited.
func TestRepliesMayArriveDuringLargeWrite(t *testing.T) {
	bubble(t, setup{}, func(t *testing.T, r *rig) {
		g := transaction("g", carry.NoRetry)
		g.Prefix[1] = append(g.Prefix[1], strings.Repeat("x", 2<<20))
		require.NoError(t, r.Do(bg, g))
		require.Equal(t, "$1\r\ng\r\n", g.Raw)
		require.Equal(t, 1, r.server.Conns())
	})
}
