package fdengine_test

import (
	"context"
	"log/slog"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/carry"
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/attempt"
	"github.com/fdengine/fullduplex/internal/testrig/scripted"
	"github.com/fdengine/fullduplex/pool"
)

// A keepalive follows each PingEvery without a reply. It passes no Gate, and counts as no command.
func TestKeepalivesFollowPingEvery(t *testing.T) {
	var gated atomic.Int32
	o := fdengine.Options{PingEvery: 10 * time.Second, ReadTimeout: -1}
	o.Gate = func(context.Context, fdengine.Command) error { gated.Add(1); return nil }
	bubble(t, setup{Engine: o}, func(t *testing.T, r *rig) {
		began := time.Now()
		require.NoError(t, r.Do(bg, scripted.Echo("a")))
		pass(15 * time.Second)
		require.NoError(t, r.Do(bg, scripted.Echo("b")))
		pass(25 * time.Second)

		var pings []time.Duration
		for _, req := range r.server.Requests(0)[1:] { // the first is the handshake
			if req.Verb() == "PING" {
				pings = append(pings, req.At.Sub(began))
			}
		}
		require.Equal(t, []time.Duration{10 * time.Second, 25 * time.Second, 35 * time.Second}, pings)
		require.EqualValues(t, 2, gated.Load())
		require.EqualValues(t, 2, r.Stats().Accepted)
	})
}

// A keepalive that cannot be made is logged once, and tried again after PingEvery. Without
// Options.Ping none is tried.
func TestFailedKeepaliveIsLoggedOnce(t *testing.T) {
	for name, c := range map[string]struct {
		ping  func() fdengine.Command
		lines int
	}{
		"no Ping":        {nil, 0},
		"Ping panics":    {func() fdengine.Command { panic("ping") }, 3},
		"encoder fails":  {func() fdengine.Command { return &scripted.Cmd{EncodeErr: errEncode} }, 3},
		"encoder panics": {func() fdengine.Command { return &scripted.Cmd{EncodePanic: "encoder"} }, 3},
	} {
		t.Run(name, func(t *testing.T) {
			bubble(t, setup{}, func(t *testing.T, r *rig) {
				var lines atomic.Int32
				log := pool.NewLogger(slog.New(&logHook{func(slog.Record) { lines.Add(1) }}))
				e, err := fdengine.New(fdengine.Options{Protocol: scripted.NewProtocol, Leaser: r.leaser, Ping: c.ping, Logger: log})
				require.NoError(t, err)
				defer e.Shutdown(bg)

				require.NoError(t, e.Do(bg, scripted.Echo("a")))
				pass(100 * time.Second)
				require.EqualValues(t, c.lines, lines.Load())
			})
		})
	}
}

// A Stream stops once one of its commands has timed out in flight (P6).
func TestTimeoutInFlightBreaksTheStream(t *testing.T) {
	s := script{"slow": always(scripted.Delay(time.Second))}
	bubble(t, setup{Server: s.options()}, func(t *testing.T, r *rig) {
		stream := r.Stream()
		slow := &scripted.Cmd{Token: "slow", Traits: fdengine.Spec{Timeout: 10 * ms}}
		failsAs(t, stream.Do(bg, slow), carry.MaybeExecuted, fdengine.ErrTimeout)
		failsAs(t, stream.Do(bg, scripted.Echo("next")), carry.NotSent, fdengine.ErrStreamBroken)
	})
}

// A canceled command that the writer will not reach soon gives up its room within 100 ms.
func TestCanceledCommandsArePruned(t *testing.T) {
	for name, o := range map[string]setup{
		"without a connection": {OnDial: silentDial},
		"awaiting a retry":     {Server: script{"a": always(scripted.Refuse("TRYAGAIN retry=20000"))}.options()},
	} {
		t.Run(name, func(t *testing.T) {
			bubble(t, o, func(t *testing.T, r *rig) {
				ctx, cancel := context.WithTimeout(bg, 1050*ms)
				defer cancel()
				failsAs(t, r.Do(ctx, scripted.Echo("a")), carry.NotSent, context.DeadlineExceeded)
				pass(100 * ms)
				require.Zero(t, r.Stats().QueueCommands)
			})
		})
	}
}

func TestNegativePingEverySendsNoKeepalive(t *testing.T) {
	bubble(t, setup{Engine: fdengine.Options{PingEvery: -1}}, func(t *testing.T, r *rig) {
		require.NoError(t, r.Do(bg, scripted.Echo("a")))
		pass(time.Minute)
		require.EqualValues(t, 1, r.Stats().Sent)
	})
}

// A connection that is being retired has the same ReadTimeout as any other.
func TestDrainKeepsReadTimeout(t *testing.T) {
	for _, limit := range []time.Duration{time.Second, time.Minute} {
		s := script{"a": always(scripted.Refuse("READONLY")), "b": always(scripted.Stall())}
		bubble(t, setup{Server: s.options(), Engine: fdengine.Options{ReadTimeout: limit}}, func(t *testing.T, r *rig) {
			d := took(func() { r.pipelineOf(new(attempt.Pipeline), scripted.Echo("a"), scripted.Echo("b")) })
			require.InDelta(t, limit, d, float64(11*ms))
		})
	}
}

// A renewal that waits for a slow command notices that the pool wants the connection back, although
// no other timeout is pending.
func TestRenewalNoticesAnEviction(t *testing.T) {
	s := script{"slow": always(scripted.Stall())}
	o := setup{Server: s.options(), Engine: fdengine.Options{ReadTimeout: -1, PingEvery: -1}}
	pooled(t, o, 0, func(t *testing.T, r *rig, p *pool.Pool, _ *atomic.Int32) {
		result := r.later(bg, scripted.Echo("slow"))
		pass(time.Second)
		p.Renew(0)
		pass(time.Minute)
		require.Empty(t, result)

		p.Evict(time.Now())
		within(t, time.Second, func() { failsAs(t, <-result, carry.MaybeExecuted) })
	})
}

// A timeout that expires during a slow decoder fires within 5 ms of that decoder's return.
func TestTimeoutFollowsADecoderClosely(t *testing.T) {
	s := script{"b": always(scripted.Stall())}
	bubble(t, setup{Server: s.options()}, func(t *testing.T, r *rig) {
		a := scripted.Echo("a")
		a.OnDecode = func(fdengine.Reply) { time.Sleep(22 * ms) }
		b := &scripted.Cmd{Token: "b", Traits: fdengine.Spec{Timeout: 10 * ms}}

		d := took(func() { require.ErrorIs(t, r.DoBatch(bg, []fdengine.Command{a, b}, nil), fdengine.ErrTimeout) })
		require.LessOrEqual(t, d, 27*ms)
	})
}
