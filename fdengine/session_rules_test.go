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

// A Leaser without a limit of its own is given 30 s, or MaxOutage and a second if that is longer.
func TestLeaseHasATimeLimit(t *testing.T) {
	for maxOutage, want := range map[time.Duration]time.Duration{time.Second: 30 * time.Second, time.Minute: 61 * time.Second, -1: 0} {
		bubble(t, setup{Engine: fdengine.Options{MaxOutage: maxOutage}}, func(t *testing.T, r *rig) {
			var limit time.Duration
			dial := r.leaser.DialFunc
			r.leaser.DialFunc = func(ctx context.Context) (net.Conn, error) {
				if at, ok := ctx.Deadline(); ok {
					limit = time.Until(at)
				}
				return dial(ctx)
			}

			require.NoError(t, r.Ping(bg))
			require.Equal(t, want, limit)
		})
	}
}

// Renew replaces a connection whatever its age limit is, but not in its first 100 ms.
func TestRenewPrecedesMaxAge(t *testing.T) {
	for age, want := range map[time.Duration]time.Duration{10 * ms: 100 * ms, time.Second: time.Second} {
		pooled(t, setup{}, time.Hour, func(t *testing.T, r *rig, p *pool.Pool, logins *atomic.Int32) {
			require.NoError(t, r.Ping(bg))
			pass(age)
			p.Renew(0)
			if want > age {
				pass(want - age - ms)
				require.EqualValues(t, 1, logins.Load())
			}

			pass(7 * ms)
			require.EqualValues(t, 2, logins.Load())
		})
	}
}

// IdleRelease does not give up a connection while a reply is due on it.
func TestIdleReleaseSparesASlowCommand(t *testing.T) {
	s := script{"slow": always(scripted.Delay(time.Minute))}
	o := fdengine.Options{IdleRelease: 30 * time.Second, ReadTimeout: -1}
	bubble(t, setup{Server: s.options(), Engine: o}, func(t *testing.T, r *rig) {
		require.NoError(t, r.Do(bg, scripted.Echo("slow")))
	})
}

// misencoded is a client's command whose payload has no place in its request.
type misencoded struct{ *ownCmd }

func (m misencoded) Encode(dst []byte, _ int, _ bool) (request []byte, afterPayload int, payload string) {
	return append(dst, "x"...), 2, "payload"
}

// A panic in the writer's own code closes the engine, unlike one in the connection's Write.
func TestPanicOfTheWriterBreaksTheEngine(t *testing.T) {
	bubble(t, setup{}, func(t *testing.T, r *rig) {
		require.NoError(t, r.Ping(bg))
		require.ErrorIs(t, r.Do(bg, misencoded{own(scripted.Echo("a"))}), fdengine.ErrBroken)
		failsAs(t, r.Ping(bg), carry.NotSent, fdengine.ErrBroken)
		require.EqualValues(t, 1, r.Stats().Panics)
	})
}
