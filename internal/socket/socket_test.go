package socket

import (
	"crypto/tls"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

func TestDeadlineIsNeverEarlyAndSeldomMoves(t *testing.T) {
	for _, timeout := range []time.Duration{time.Millisecond, 100 * time.Millisecond, time.Hour} {
		synctest.Test(t, func(t *testing.T) {
			var d Deadline
			var at time.Time
			moves := 0
			set := func(to time.Time) error {
				at = to
				moves++
				return nil
			}
			for range 1000 {
				require.NoError(t, d.Ensure(set, timeout))
				require.GreaterOrEqual(t, time.Until(at), timeout)
				require.LessOrEqual(t, time.Until(at), timeout+timeout/10)
				time.Sleep(5 * time.Microsecond)
			}
			require.Less(t, moves, 100)
			require.NoError(t, d.Clear(set))
			require.Zero(t, at)
			require.NoError(t, d.Ensure(set, timeout))
			require.GreaterOrEqual(t, time.Until(at), timeout)
		})
	}
}

func TestWrappersAreNotStandard(t *testing.T) {
	type wrapper struct{ *net.TCPConn }
	require.True(t, Standard(new(net.TCPConn)))
	require.True(t, Standard(tls.Client(new(net.UnixConn), nil)))
	require.False(t, Standard(wrapper{}))
	require.False(t, Standard(tls.Client(wrapper{}, nil)))
}
