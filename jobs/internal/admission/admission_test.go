package admission

import (
	"net"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

type fakeConn struct {
	net.Conn
	closed bool
}

func (c *fakeConn) Close() error {
	c.closed = true
	return nil
}

func accept(l *Limiter) *Slot {
	l.AwaitRoom()
	return l.Add(new(fakeConn))
}

func closed(s *Slot) bool { return s.conn.(*fakeConn).closed }

// withClients runs test at a limit of 1,024 files, with all the clients that it admits.
func withClients(t *testing.T, test func(t *testing.T, l *Limiter, clients []*Slot)) {
	synctest.Test(t, func(t *testing.T) {
		l := &Limiter{Files: func() int { return 1024 }}
		clients := make([]*Slot, 640)
		for i := range clients {
			clients[i] = accept(l)
			require.True(t, clients[i].KeepClient())
		}

		test(t, l, clients)
		for _, s := range clients {
			require.False(t, closed(s))
		}
	})
}

func TestAFurtherClientNeedsAFreeSlotOrAHigherLimit(t *testing.T) {
	withClients(t, func(t *testing.T, l *Limiter, clients []*Slot) {
		require.False(t, accept(l).KeepClient())

		clients[0].Release()
		require.True(t, accept(l).KeepClient())
		require.False(t, accept(l).KeepClient())

		l.Files = func() int { return 2048 }
		require.True(t, accept(l).KeepClient())
	})
}

func TestSilentConnectionsGiveWayOnlyWithoutRoom(t *testing.T) {
	withClients(t, func(t *testing.T, l *Limiter, _ []*Slot) {
		silent := accept(l)
		backup := accept(l)
		backup.Keep()
		time.Sleep(time.Hour)
		handshake := accept(l)
		handshake.Enter(Handshaking)
		require.False(t, closed(silent))

		began := time.Now()
		for range 1000 {
			accept(l)
		}
		require.Less(t, time.Since(began), time.Second)
		require.True(t, closed(silent))
		require.False(t, closed(backup))
		require.False(t, closed(handshake))

		silent.Release()
		require.Equal(t, 1024-ownFiles, l.mu.conns)
	})
}

func TestStalledHandshakesGiveWay(t *testing.T) {
	withClients(t, func(t *testing.T, l *Limiter, _ []*Slot) {
		began := time.Now()
		for range spareConns + 1 {
			accept(l).Enter(Handshaking)
		}
		require.Equal(t, 2*time.Second, time.Since(began))
	})
}
