package fdengine_test

import (
	"context"
	"net"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/carry"
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/scripted"
	"github.com/fdengine/fullduplex/pool"
)

// pooled is bubble for an engine that leases from a real pool. logins counts the calls of Credentials.
func pooled(t *testing.T, o setup, maxAge time.Duration, f func(t *testing.T, r *rig, p *pool.Pool, logins *atomic.Int32)) {
	var leaser struct{ *pool.Pool }
	o.Engine.Leaser = &leaser
	bubble(t, o, func(t *testing.T, r *rig) {
		var logins atomic.Int32
		p, err := pool.New(pool.Options{
			Addr: "server:1", MaxAge: maxAge,
			DialFunc:    func(ctx context.Context, _, _ string) (net.Conn, error) { return r.net.Dial(ctx, "mem", "server") },
			Credentials: func(context.Context) (string, string, error) { logins.Add(1); return "", "", nil },
			Handshake:   func(context.Context, *pool.Dial) error { return nil },
		})
		require.NoError(t, err)
		defer p.Close()
		leaser.Pool = p
		f(t, r, p, &logins)
	})
}

func TestExpiredConnIsRenewedUnderLoad(t *testing.T) {
	slow := scripted.Options{Script: func(*scripted.ServerConn, scripted.Request) scripted.Action {
		return scripted.Delay(9 * time.Millisecond)
	}}
	for name, c := range map[string]struct {
		hold, age time.Duration
		renewals  float64
	}{
		"MaxHold": {time.Second, 0, 4}, "MaxAge": {0, time.Second, 4},
		"lower MaxHold": {time.Second, time.Hour, 4}, "lower MaxAge": {time.Hour, time.Second, 4},
		"tiny MaxAge": {0, 1, 34},
	} {
		t.Run(name, func(t *testing.T) {
			o := setup{Server: slow, Engine: fdengine.Options{MaxHold: c.hold, Window: 4}}
			pooled(t, o, c.age, func(t *testing.T, r *rig, p *pool.Pool, logins *atomic.Int32) {
				st := r.Stream()
				o := &outcomes{}
				cs := echoes("s", 500, carry.NoRetry)
				submitAll(t, st, o, cs...)
				require.NoError(t, st.Flush(bg))
				ok(t, o, cs...)
				require.Equal(t, tokens(cs), r.server.Order())
				s := r.Stats()
				require.InEpsilon(t, c.renewals, s.Renewals, 0.1)
				require.EqualValues(t, s.Renewals+1, logins.Load())
				require.Equal(t, map[pool.Reason]uint64{pool.ReasonAge: s.Renewals}, p.Stats().Removed)
				require.Zero(t, s.Cuts+s.Replays)
			})
		})
	}
}

func TestMaxHoldSpansIdleRelease(t *testing.T) {
	o := setup{Engine: fdengine.Options{MaxHold: 100 * time.Second, IdleRelease: 30 * time.Second}}
	pooled(t, o, 0, func(t *testing.T, r *rig, _ *pool.Pool, logins *atomic.Int32) {
		for _, want := range []int32{1, 1, 1, 2} {
			require.NoError(t, r.Do(bg, scripted.Echo("a")))
			require.Equal(t, want, logins.Load())
			pass(40 * time.Second)
		}
	})
}

// A keepalive ping can join the queue behind a command that arrives while the ping is created.
func TestMaxHoldHoldsForACommandAheadOfAPing(t *testing.T) {
	s := script{"slow": always(scripted.Delay(time.Second))}
	var beforePing atomic.Pointer[func()]
	ping := func() fdengine.Command {
		if f := beforePing.Swap(nil); f != nil {
			(*f)()
		}
		return scripted.Ping()
	}
	options := fdengine.Options{MaxHold: 2 * time.Second, PingEvery: 1500 * time.Millisecond, Ping: ping, Window: 1}

	bubble(t, setup{Server: s.options(), Engine: options}, func(t *testing.T, r *rig) {
		require.NoError(t, r.Do(bg, scripted.Echo("first")))
		o := &outcomes{}
		slow, late := scripted.Echo("slow"), scripted.Echo("late")
		beforePing.Store(new(func() { submitAll(t, r, o, slow, late) }))

		pass(2600 * time.Millisecond) // slow has held the window until after MaxHold
		ok(t, o, slow)
		ok(t, o, late)
		require.Equal(t, 2, r.leaser.Counts().Leases)
	})
}

// Without a ReadTimeout, a renewal waits for a slow command, but a failover does not.
func TestRenewalWaitsForSlowCommand(t *testing.T) {
	for _, evict := range []bool{false, true} {
		s := script{"slow": always(scripted.Delay(time.Minute))}
		o := setup{Server: s.options(), Engine: fdengine.Options{MaxHold: time.Second, ReadTimeout: -1}}
		pooled(t, o, 0, func(t *testing.T, r *rig, p *pool.Pool, logins *atomic.Int32) {
			o := &outcomes{}
			slow := scripted.Echo("slow")
			next := scripted.Echo("next")
			submitAll(t, r, o, slow)
			pass(2 * time.Second)
			submitAll(t, r, o, next)
			pass(10 * time.Second)
			if evict {
				p.Evict(time.Now())
			}
			pass(time.Minute)
			err, completed := o.of(slow)
			require.True(t, completed)
			require.Equal(t, evict, err != nil, "%v", err)
			ok(t, o, next)
			require.EqualValues(t, 2, logins.Load())
		})
	}
}

func TestPoolRenewalReplacesAnIdleConnection(t *testing.T) {
	pooled(t, setup{}, 0, func(t *testing.T, r *rig, p *pool.Pool, logins *atomic.Int32) {
		require.NoError(t, r.Do(bg, echoes("a", 1, carry.NoRetry)[0]))
		time.Sleep(time.Second)
		p.Renew(time.Second)
		time.Sleep(2 * time.Second)
		s := r.Stats()
		require.EqualValues(t, []uint64{2, 1, 0}, []uint64{s.Sessions, s.Renewals, s.Cuts})
		require.EqualValues(t, 2, logins.Load())
		require.Equal(t, map[pool.Reason]uint64{pool.ReasonAge: 1}, p.Stats().Removed)
	})
}
