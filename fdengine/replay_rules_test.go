package fdengine_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/carry"
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/memnet"
	"github.com/fdengine/fullduplex/internal/testrig/scripted"
)

// A caller that waits for room gets it as soon as the commands of a lost connection have failed.
func TestLostCommandFreesItsRoomAtOnce(t *testing.T) {
	s := script{"a": always(scripted.DropAfter())}
	bubble(t, setup{Server: s.options(), Engine: fdengine.Options{WindowBytes: 100, QueueBytes: 100}}, func(t *testing.T, r *rig) {
		require.NoError(t, r.Ping(bg))
		errs := make([]error, 2)
		require.Zero(t, took(func() { _ = r.DoBatch(bg, []fdengine.Command{paddedEcho("a", 150), paddedEcho("b", 150)}, errs) }))
		require.NoError(t, errs[1])
	})
}

// Connections that fail before the first byte of a command are an outage, with its backoff and its limit.
func TestConnsThatTakeNoByteAreAnOutage(t *testing.T) {
	const mostDials = 50
	dial := func(n int, c, _ *memnet.Conn) error {
		if n < mostDials {
			c.In().CutAt(int64(handshakeReply), memnet.Cut{})
		}
		return nil
	}

	bubble(t, setup{OnDial: dial, Engine: fdengine.Options{MaxOutage: time.Second}}, func(t *testing.T, r *rig) {
		failsAs(t, r.Do(bg, scripted.Echo("a")), carry.NotSent, fdengine.ErrUnavailable)
		require.Less(t, r.net.Dials(), mostDials)
	})
}
