package lease

import (
	"context"
	"net"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/memnet"
	"github.com/fdengine/fullduplex/internal/testrig/scripted"
	"github.com/fdengine/fullduplex/pool"
	"github.com/fdengine/fullduplex/redis/internal/discover"
)

func TestFormerPrimaryIsClosedAfterGrace(t *testing.T) {
	for name, change := range map[string]func(*fixture, *shard){
		"failover":       func(p *fixture, _ *shard) { p.move() },
		"last slot lost": func(_ *fixture, s *shard) { s.empty.Store(true) },
		"shard removed":  func(p *fixture, _ *shard) { p.Close() },
	} {
		t.Run(name, func(t *testing.T) {
			withPool(t, func(t *testing.T, p *fixture) {
				s := new(shard)
				p.Shard = s
				conn := p.take(t, Blocking).Conn
				require.False(t, closedWithin(conn, 5*time.Second+SweepEvery/2))
				require.False(t, p.Stale(conn))
				change(p, s)
				require.False(t, closedWithin(conn, moveGrace))
				require.True(t, p.Stale(conn))
				require.True(t, closedWithin(conn, SweepEvery))
			})
		})
	}
}

func TestClusterShutdownIsNotTreatedAsFailover(t *testing.T) {
	withPool(t, func(t *testing.T, p *fixture) {
		s := new(shard)
		p.Shard = s
		conn := p.take(t, Blocking).Conn
		s.closing.Store(true)
		p.Close()
		require.False(t, closedWithin(conn, 5*time.Second))
	})
}

// A new shard serves imported keys before it owns a slot.
func TestShardThatNeverHadSlotsIsKept(t *testing.T) {
	withPool(t, func(t *testing.T, p *fixture) {
		s := new(shard)
		s.empty.Store(true)
		p.Shard = s
		require.False(t, closedWithin(p.take(t, Blocking).Conn, 5*time.Second))
	})
}

func TestMonitoredDoesNotCountAgainstLimits(t *testing.T) {
	withPool(t, func(t *testing.T, p *fixture) {
		p.take(t, Blocking)
		p.take(t, Lent)
		conn, release, err := p.Monitored(t.Context())
		require.NoError(t, err)
		defer p.Conns.Remove(conn, nil)
		release()
		p.move()
		require.False(t, closedWithin(conn, 5*time.Second), "it is no longer monitored")
	})
}

// probed makes p's monitor check the role of a scripted server, and returns that server, which
// reports the given role.
func probed(t *testing.T, p *fixture, role string) *scripted.Server {
	replies := scripted.DefaultHandshake()
	replies["HELLO"] = "%1\r\n+role\r\n+" + role + "\r\n"
	server := scripted.New(scripted.Options{Handshake: replies})
	t.Cleanup(func() { _ = server.Close() })
	p.NewProbe = func() *discover.Probe {
		probe := new(discover.Probe)
		probe.Dial.MaxReply, probe.Dial.Handshake.LoginOnly = 1<<20, true
		probe.Dial.Pool = pool.Options{DialFunc: func(context.Context, string, string) (net.Conn, error) {
			client, conn := memnet.Pipe(memnet.Options{})
			server.ServeConn(conn)
			return client, nil
		}}
		return probe
	}
	return server
}

func TestProbeRunsOnlyDuringLongLoans(t *testing.T) {
	withPool(t, func(t *testing.T, p *fixture) {
		server := probed(t, p, "master")
		for range 10 {
			loan := p.take(t, Lent)
			time.Sleep(leaseProbeEvery / 2)
			loan.Return(true, nil)
		}
		require.Zero(t, server.Conns())

		for round := range 2 { // the monitor stops between the rounds
			loan := p.take(t, Lent)
			time.Sleep(10 * leaseProbeEvery)
			require.Equal(t, round+1, server.Conns(), "the checks share a connection")
			require.InDelta(t, 10, len(server.Requests(round)), 3)
			loan.Return(true, nil)
			time.Sleep(3 * leaseProbeEvery)
			require.Zero(t, server.OpenConns())
		}
		require.Zero(t, p.refreshes.Load())
	})
}

func TestFailedProbeRequestsRefreshWithoutClosing(t *testing.T) {
	for name, role := range map[string]string{"demoted": "replica", "halted": "master"} {
		t.Run(name, func(t *testing.T) {
			withPool(t, func(t *testing.T, p *fixture) {
				server := probed(t, p, role)
				conn := p.take(t, Blocking).Conn
				time.Sleep(leaseProbeEvery * 3 / 2)
				server.FreezeReplies(name == "halted")
				require.False(t, closedWithin(conn, 3*leaseProbeEvery))
				require.GreaterOrEqual(t, p.refreshes.Load(), int32(2))
			})
		})
	}
}

func TestHangingDialRequestsRefresh(t *testing.T) {
	withPool(t, func(t *testing.T, p *fixture) {
		probed(t, p, "master")
		p.failDials(memnet.ErrBlackHole)
		_, _, err := p.Monitored(timeout(t, leaseProbeEvery*3/2))
		require.ErrorIs(t, err, context.DeadlineExceeded)
		require.EqualValues(t, 1, p.refreshes.Load())
	})
}
