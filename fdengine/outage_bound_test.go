package fdengine_test

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/carry"
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/scripted"
	"github.com/fdengine/fullduplex/pool"
)

// slowRefusal is a Leaser whose dials fail after a delay.
type slowRefusal struct {
	pool.Leaser
	delay time.Duration
}

func (l slowRefusal) Lease(ctx context.Context) (*pool.Conn, error) {
	select {
	case <-time.After(l.delay):
		return nil, errDown
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

const (
	shortOutage = 100 * time.Millisecond
	sweepSlack  = 10 * time.Millisecond
)

// MaxOutage bounds every call during an outage, not only the first. A backoff longer than MaxOutage
// must not delay later calls or restart the outage.
func TestMaxOutageBoundsEveryCall(t *testing.T) {
	for _, dial := range []time.Duration{0, 7 * time.Millisecond, 45 * time.Millisecond, time.Hour} {
		o := fdengine.Options{MaxOutage: shortOutage, Leaser: slowRefusal{delay: dial}}
		bubble(t, setup{Engine: o}, func(t *testing.T, r *rig) {
			for i := range 60 {
				d := took(func() { failsAs(t, r.Do(bg, scripted.Echo("x")), carry.NotSent, fdengine.ErrUnavailable) })
				require.LessOrEqual(t, d, shortOutage+sweepSlack, "call %d, dial %v", i, dial)
				pass(time.Duration(i/2*9) * time.Millisecond)
			}
		})
	}
}

func TestMaxOutageBoundsRefusalBackoff(t *testing.T) {
	s := script{"x": always(scripted.Refuse("BUSY"))}
	o := fdengine.Options{MaxOutage: shortOutage, BackoffMin: time.Second, BackoffMax: time.Second}
	bubble(t, setup{Server: s.options(), Engine: o}, func(t *testing.T, r *rig) {
		require.LessOrEqual(t, took(func() { require.Error(t, r.Do(bg, scripted.Echo("x"))) }), shortOutage+sweepSlack)
	})
}

// Consecutive read timeouts are one outage, even if ReadTimeout exceeds MaxOutage. The queued calls
// must fail together rather than time out one by one.
func TestSilentConnectionsAreOneOutage(t *testing.T) {
	s := scripted.Options{Script: func(*scripted.ServerConn, scripted.Request) scripted.Action { return scripted.Stall() }}
	o := fdengine.Options{MaxOutage: shortOutage, ReadTimeout: time.Second}
	bubble(t, setup{Server: s, Engine: o}, func(t *testing.T, r *rig) {
		oc := &outcomes{}
		submitAll(t, r, oc, echoes("c", 20, carry.Replay)...)
		pass(2*time.Second + shortOutage)
		require.Equal(t, 20, oc.count())
	})
}

// A dial that started for an earlier call and fails after MaxOutage must not fail the next call,
// because the server may have recovered.
func TestCallAfterExpiredOutageDialsAgain(t *testing.T) {
	o := fdengine.Options{MaxOutage: shortOutage, BackoffMin: 1, BackoffMax: 1}
	bubble(t, setup{Engine: o}, func(t *testing.T, r *rig) {
		start := time.Now()
		r.leaser.OnLease = func(int) error {
			if time.Since(start) > shortOutage {
				return nil
			}
			time.Sleep(23 * time.Millisecond)
			return errDown
		}
		failsAs(t, r.Do(bg, scripted.Echo("a")), carry.NotSent, fdengine.ErrUnavailable)
		require.NoError(t, r.Do(bg, scripted.Echo("b")))
	})
}
