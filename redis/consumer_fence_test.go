package redis

import (
	"bytes"
	"context"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/relay"
)

// A release raises an entry's idle time, so the minimum idle time of an earlier XCLAIM no longer
// guards it. Only the fence keeps a claim on a lost connection from running after the release.
func TestFenceStopsALateClaim(t *testing.T) {
	t.Parallel()
	handBack := func(job *Job, ctx context.Context) error { return (&workerJob{job: job}).HandBack(ctx) }
	for name, c := range map[string]struct {
		release    func(*Job, context.Context) error
		acl        string
		released   bool
		deliveries int
	}{
		"release":             {(*Job).Release, "+client", true, 1},
		"hand-back":           {handBack, "+client", true, 0},
		"release, unfenced":   {(*Job).Release, "-client", false, 1},
		"hand-back, unfenced": {handBack, "-client", false, 1},
	} {
		t.Run(name, func(t *testing.T) {
			s, witness := withJobs(t, 1)
			s.Text("ACL", "SETUSER", "u", "on", ">p", "~*", "+@all", c.acl)
			proxy, lost := loseFirstClaim(t, s.Addr())
			client := connect(t, Options{Addr: proxy.Addr(), Username: "u", Password: "p"})
			job := reserveJob(t, consume(t, client, "me", batchOf(1)))
			require.NoError(t, job.Touch(bg))
			require.NoError(t, c.release(job, bg))
			require.Greater(t, pendingEntry(t, witness, job.ID).Idle, time.Hour)

			link := lost.Load()
			link.Thaw(relay.Requests)
			<-link.Done()
			entry := pendingEntry(t, witness, job.ID)
			require.Equal(t, c.released, entry.Idle > time.Hour)
			require.EqualValues(t, c.deliveries, entry.RetryCount)
		})
	}
}

// loseFirstClaim starts a relay that keeps the first XCLAIM back and disconnects its client. The
// claim reaches the server when the lost link is thawed.
func loseFirstClaim(t *testing.T, addr string) (proxy *relay.Relay, lost *atomic.Pointer[relay.Link]) {
	lost = new(atomic.Pointer[relay.Link])
	return relay.Start(t, addr, relay.Options{OnLink: func(l *relay.Link) {
		l.SetFilter(relay.Requests, func(_ context.Context, data []byte) []byte {
			first := bytes.Contains(data, []byte("XCLAIM")) && lost.CompareAndSwap(nil, l)
			if first {
				l.Freeze(relay.Requests)
				l.HalfClose(relay.Replies)
			}
			return data
		})
	}}), lost
}

// A claim that runs late makes the next one fail. If that was the last attempt, the call has proved
// neither a release nor the loss of the reservation, unless a rival has the job.
func TestLateClaimFailsTheLastAttempt(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		method      func(*Job, context.Context) error
		claimer     string
		want, again error
		released    bool
	}{
		"Touch":         {(*Job).Touch, "me", errReplyLost, nil, false},
		"Release":       {(*Job).Release, "me", errReplyLost, nil, true},
		"Touch, beaten": {(*Job).Touch, "rival", ErrReservationLost, ErrReservationLost, false},
	} {
		t.Run(name, func(t *testing.T) {
			s, client := withJobs(t, 1)
			h := hookable(client)
			job := reserveJob(t, consume(t, h, "me", batchOf(1)))
			s.Text("XCLAIM", "jobs", "workers", "me", "0", job.ID, "IDLE", "1800000", "JUSTID")
			cuts := 0
			var claim func(run func() error) error
			claim = func(run func() error) error {
				if cuts < 3 {
					cuts++
					h.hooks["XCLAIM"] = claim
					return errReplyLost
				}
				s.Text("XCLAIM", "jobs", "workers", c.claimer, "0", job.ID, "JUSTID")
				return run()
			}
			h.hooks["XCLAIM"] = claim
			require.ErrorIs(t, c.method(job, bg), c.want)
			require.ErrorIs(t, c.method(job, bg), c.again)
			require.Equal(t, c.released, pendingEntry(t, client, job.ID).Idle > time.Hour)
		})
	}
}
