package fdengine_test

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/carry"
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/scripted"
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

// Later calls waited out a backoff longer than MaxOutage, which then started the outage anew.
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

func TestMaxOutageBoundsTheBackoffAfterARefusal(t *testing.T) {
	s := script{"x": always(scripted.Refuse("BUSY"))}
	o := fdengine.Options{MaxOutage: shortOutage, BackoffMin: time.Second, BackoffMax: time.Second}
	bubble(t, setup{Server: s.options(), Engine: o}, func(t *testing.T, r *rig) {
		require.LessOrEqual(t, took(func() { require.Error(t, r.Do(bg, scripted.Echo("x"))) }), shortOutage+sweepSlack)
	})
}

// Each ReadTimeout longer than MaxOutage started the outage anew, so queued calls timed out one by one.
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

// The dial that outlived the first call failed the next one, although the server was back.
func TestACallAfterAnExpiredOutageGetsItsOwnDial(t *testing.T) {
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
