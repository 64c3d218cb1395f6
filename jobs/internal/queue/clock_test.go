package queue

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/jobs/internal/rules"
	"github.com/fdengine/fullduplex/jobs/wire"
)

// jump moves the clock by d and applies an entry with Resume set, as a leader does after an outage
// or a clock jump.
func (r *rig) jump(d time.Duration) {
	r.at = r.at.Add(d)
	_, err := r.Apply(nil, Header{Now: r.at, Version: rules.Newest, Resume: true}.Append(nil))
	require.NoError(r.t, err)
}

func (r *rig) submitSince(id string, since time.Time) error {
	_, err := wire.ReadIndex(r.apply(wire.Submit{Job: testJob(id), Since: since}))
	return err
}

func (r *rig) complete(id string, since time.Time) {
	require.NoError(r.t, r.submitSince(id, since))
	require.NoError(r.t, r.do(wire.Finish{ID: id, Token: r.lease("w").Token}))
}

func TestLeasesAndRetentionPauseOverAnOutageOrClockJump(t *testing.T) {
	for _, gap := range []time.Duration{time.Hour, -time.Hour} {
		r := newRig(t)
		r.complete("done", r.at)
		require.NoError(t, r.submit(testJob("a")))
		r.lease("w")
		r.pass(59 * time.Second)
		r.jump(gap)
		r.pass(9 * time.Second)
		require.Equal(t, wire.Running, r.Get("a").State)
		r.pass(time.Second)
		require.Equal(t, wire.Waiting, r.Get("a").State)
		require.ErrorIs(t, r.submit(testJob("done")), wire.Exists)
		r.pass(wire.Keep)
		require.Nil(t, r.Get("done"))
	}
}

func TestExpiredIDIsNotRecreatedAfterClockMovesBack(t *testing.T) {
	for _, skew := range []time.Duration{0, time.Minute, -16 * time.Minute} {
		r := newRig(t)
		since := r.at.Add(skew)
		r.complete("a", since)
		r.pass(16 * time.Minute)
		r.State = saved(t, r.State)
		r.pass(-14 * time.Minute)
		require.ErrorIs(t, r.submitSince("a", since), wire.Expired)
		require.NoError(t, r.submitSince("b", r.at))
	}
}

func TestNewJobsAreAcceptedAfterFastClockIsCorrected(t *testing.T) {
	r := newRig(t)
	ahead := r.at
	r.complete("a", ahead)
	r.pass(time.Hour)
	r.jump(-24 * time.Hour)
	r.State = saved(t, r.State)
	require.NoError(t, r.submitSince("b", r.at))
	require.ErrorIs(t, r.submitSince("a", ahead), wire.Expired)
}

func TestFenceRefusesAClockBeforeTheLastRestore(t *testing.T) {
	r := newRig(t)
	require.NoError(t, r.Fence(r.at))
	require.ErrorContains(t, r.Fence(r.at.Add(-time.Hour)), "set the clock")
}

func TestBackwardClockJumpShiftsSnoozeButNotReschedule(t *testing.T) {
	r := newRig(t)
	require.NoError(t, r.submit(testJob("snoozed")))
	require.NoError(t, r.submit(testJob("rescheduled")))
	for range 2 {
		j := r.lease("w")
		require.NoError(t, r.do(wire.Snooze{ID: j.ID, Token: j.Token, Delay: time.Minute}))
	}
	due := r.at.Add(time.Minute)
	require.NoError(t, r.do(wire.Reschedule{ID: "rescheduled", Due: due}))
	r.restart()
	_, err := r.Apply(nil, Header{Now: r.at.Add(-time.Hour), Version: rules.Newest, Resume: true}.Append(nil))
	require.NoError(t, err)
	require.Equal(t, due.Add(-time.Hour), r.Get("snoozed").Due)
	require.Equal(t, due, r.Get("rescheduled").Due)
}
