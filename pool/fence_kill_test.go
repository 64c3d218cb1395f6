package pool_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/poolhook"
	"github.com/fdengine/fullduplex/pool"
)

func TestLeaseWaitsBrieflyForTheKiller(t *testing.T) {
	for name, test := range map[string]struct {
		result         poolhook.KillResult
		takes, timeout time.Duration
		wait           time.Duration // includes 1 ms for the check of an idle connection
		inHandshake    int
	}{
		"killed":         {poolhook.Killed, 40 * ms, time.Hour, 41 * ms, 0},
		"unkillable":     {poolhook.Unkillable, 40 * ms, time.Hour, 41 * ms, 0},
		"failed":         {poolhook.Failed, 40 * ms, time.Hour, 40 * ms, 1},
		"slow":           {poolhook.Killed, time.Minute, time.Hour, 250 * ms, 1},
		"short deadline": {poolhook.Killed, time.Minute, 100 * ms, 50 * ms, 1},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var inHandshake, dials int
				p := newPool(t, pool.Options{DialFunc: new(peer).dial, Handshake: func(_ context.Context, d *pool.Dial) error {
					dials++
					if dials == 3 {
						return errBoom // the replacement of the lost connection
					}
					inHandshake += len(d.Fence)
					d.Conn.Session = "session"
					return nil
				}})
				poolhook.Of(p).SetKiller(poolhook.Killer[*pool.Conn]{Kill: func(ctx context.Context, _ []*pool.Conn) poolhook.KillResult {
					_ = sleep(ctx, test.takes)
					return test.result
				}})
				idle, lost := lease(t, p), lease(t, p)
				p.Put(idle)
				p.Remove(lost, errBoom)
				ctx, cancel := context.WithTimeout(t.Context(), test.timeout)
				defer cancel()
				began := time.Now()
				c, err := p.Lease(ctx)
				require.NoError(t, err)
				p.Put(c)
				require.Equal(t, test.wait, time.Since(began))
				require.Equal(t, test.inHandshake, inHandshake)
			})
		})
	}
}

// A session that the killer could not end reaches the next handshake, even after it has ended others.
func TestHandshakeReceivesWhatTheKillerLeft(t *testing.T) {
	for name, test := range map[string]struct {
		results []poolhook.KillResult
		want    []any
	}{
		"killed":                  {[]poolhook.KillResult{poolhook.Killed}, nil},
		"unkillable":              {[]poolhook.KillResult{poolhook.Unkillable}, []any{1}},
		"unkillable, then killed": {[]poolhook.KillResult{poolhook.Unkillable, poolhook.Killed}, []any{1, 2}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var h fakeHandshake
				p := newPool(t, pool.Options{Size: 3, DialFunc: new(peer).dial, Handshake: h.handshake})
				poolhook.Of(p).SetKiller(poolhook.Killer[*pool.Conn]{Eager: true, Kill: func(_ context.Context, lost []*pool.Conn) poolhook.KillResult {
					return test.results[lost[0].Session.(int)-1]
				}})

				conns := []*pool.Conn{lease(t, p), lease(t, p)}
				for i := range test.results {
					p.Remove(conns[i], errBoom)
					synctest.Wait()
				}

				lease(t, p)
				require.Equal(t, test.want, h.lastFence())
			})
		})
	}
}

// Calls of the killer do not overlap. A session that is lost during one is passed to the next.
func TestKillerRunsOneCallAtATime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var h fakeHandshake
		p := newPool(t, pool.Options{DialFunc: new(peer).dial, Handshake: h.handshake})
		calls := make(chan []*pool.Conn, 3)
		poolhook.Of(p).SetKiller(poolhook.Killer[*pool.Conn]{Eager: true, Kill: func(_ context.Context, lost []*pool.Conn) poolhook.KillResult {
			calls <- lost
			time.Sleep(time.Second)
			return poolhook.Killed
		}})

		conns := leaseMany(t, p, 3)
		for _, c := range conns {
			p.Remove(c, errBoom)
		}
		synctest.Wait()
		require.Len(t, calls, 1)

		time.Sleep(time.Minute)
		require.Len(t, calls, 2)
		require.Equal(t, conns[:1], <-calls)
		require.Equal(t, conns[1:], <-calls)
		require.Zero(t, p.Stats().Fences)
	})
}

// Without an idle connection, a Lease dials anyway, so a killer that is not eager leaves the fence to it.
func TestKillerIsNotCalledUnlessItSavesADial(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var h fakeHandshake
		p := newPool(t, pool.Options{DialFunc: new(peer).dial, Handshake: h.handshake})
		poolhook.Of(p).SetKiller(poolhook.Killer[*pool.Conn]{Kill: killAll})

		p.Remove(lease(t, p), errBoom)
		lease(t, p)
		require.Equal(t, []any{1}, h.lastFence())
	})
}

func killAll(context.Context, []*pool.Conn) poolhook.KillResult { return poolhook.Killed }
