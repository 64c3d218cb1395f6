package redis

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
)

// requireStatus allows the wait to have grown by some minutes.
func requireStatus(t *testing.T, w StreamWorker, want StreamStatus) {
	t.Helper()
	got, err := w.Status(bg)
	require.NoError(t, err)
	got.Wait = got.Wait.Truncate(10 * time.Minute)
	require.Equal(t, want, got)
}

// addOldJob adds a job whose id says that it has the given age.
func addOldJob(s *testserver.Redis, age time.Duration) (id string) {
	return s.Text("XADD", "jobs", fmt.Sprint(time.Now().Add(-age).UnixMilli(), "-0"), "n", "old")
}

func TestStatusFollowsAJobThroughItsStates(t *testing.T) {
	s, c := withJobs(t, 0)
	w := workerOf(c, nil)
	requireStatus(t, w, StreamStatus{})
	require.Zero(t, s.Int("DBSIZE"))

	id := addOldJob(s, 5*time.Hour)
	s.Text("XGROUP", "CREATE", "jobs", "others", "$")
	requireStatus(t, w, StreamStatus{Entries: 1, Wait: 5 * time.Hour})
	s.Text("XGROUP", "CREATE", "jobs", "workers", "0")
	requireStatus(t, w, StreamStatus{Entries: 1, Wait: 5 * time.Hour})

	rowsOf(t, s, "XREADGROUP", "GROUP", "workers", "me", "STREAMS", "jobs", ">")
	requireStatus(t, w, StreamStatus{Entries: 1, Pending: 1})
	addOldJob(s, time.Hour)
	requireStatus(t, w, StreamStatus{Entries: 2, Pending: 1, Wait: time.Hour})

	s.Int("XACK", "jobs", "workers", id)
	s.Int("ZADD", parkedJobs, fmt.Sprint(time.Now().Add(time.Hour).UnixMilli()), id+" 3")
	requireStatus(t, w, StreamStatus{Entries: 2, Scheduled: 1, Wait: time.Hour})
	s.Int("ZADD", parkedJobs, fmt.Sprint(time.Now().Add(-3*time.Hour).UnixMilli()), id+" 3")
	requireStatus(t, w, StreamStatus{Entries: 2, Overdue: 1, Wait: 3 * time.Hour})
	endPauses(s)
	requireStatus(t, w, StreamStatus{Entries: 2, Overdue: 1, Wait: 5 * time.Hour})

	waker := &workerQueue{options: w, consumer: new(StreamConsumer)}
	s.Int("ZADD", parkedJobs, fmt.Sprint(time.Now().Add(-2*time.Hour).UnixMilli()), id+" 3")
	require.NoError(t, second(waker.Wake(bg)))
	require.Zero(t, s.Int("ZCARD", parkedJobs))
	requireStatus(t, w, StreamStatus{Entries: 2, Overdue: 1, Wait: 2 * time.Hour})
}

func TestStatusCountsWokenJobsAsOverdue(t *testing.T) {
	s, c := withJobs(t, 0)
	parkJobs(s, 7, time.Hour)
	parkJobs(s, 1500, 0)
	w := parkingWorker(c, func(context.Context, *Job) error { <-t.Context().Done(); return nil })
	runWorker(t, w)

	awaitParked(t, s, 7+499)
	requireStatus(t, w, StreamStatus{Entries: 1507, Pending: 1, Scheduled: 7, Overdue: 1499})
}

func TestStatusCountsEachDeadStreamOnce(t *testing.T) {
	s, c := withJobs(t, 0)
	for _, key := range []string{"jobs:dead", "{jobs}:dead", "{jobs}:dead", "{jobs}:mine"} {
		s.Text("XADD", key, "*", "n", "dead")
	}

	w := workerOf(c, nil)
	w.DeadStream = "{jobs}:mine"
	requireStatus(t, w, StreamStatus{Dead: 1})
	w.DeadStream = ""
	requireStatus(t, w, StreamStatus{Dead: 3})
	w.Options.Stream = "{jobs}"
	requireStatus(t, w, StreamStatus{Dead: 2})
}

func TestStatusOnAFullServerWithTheListedRights(t *testing.T) {
	s, _ := withJobs(t, 0)
	parkJobs(s, 2, time.Hour)
	s.Text("XADD", "jobs", "*", "n", strings.Repeat("x", 1<<20))
	s.Text(strings.Fields("ACL SETUSER app on >secret ~jobs ~jobs:dead ~{jobs}:dead ~" + parkedJobs +
		" +eval +time +xlen +xrange +xpending +xinfo|groups +zcount +zrangebyscore +cluster|slots")...)
	s.Text("CONFIG", "SET", "maxmemory", "1")

	o := Options{Addr: s.Addr(), Username: "app", Password: "secret"}
	o.Engine.MaxReply = 1 << 19
	w := StreamWorker{Client: connect(t, o), Options: StreamOptions{Stream: "jobs", Group: "workers"}}
	requireStatus(t, w, StreamStatus{Entries: 3, Scheduled: 2})

	s.Text("ACL", "SETUSER", "app", "-xpending")
	require.Error(t, second(w.Status(bg)))
}

func TestStatusNamesMissingOptions(t *testing.T) {
	_, c := withJobs(t, 0)
	for option, w := range map[string]StreamWorker{"Client": {}, "Group": {Client: c}} {
		_, err := w.Status(bg)
		require.ErrorContains(t, err, option)
		require.ErrorIs(t, err, fdengine.ErrNotSent)
	}
}

func TestStatusAndCancelOnACluster(t *testing.T) {
	c, err := Open(bg, Options{Addrs: BorrowCluster(t).Addrs()})
	require.NoError(t, err)
	t.Cleanup(func() { _ = c.Close(); <-c.Done() })

	for _, key := range []string{"jobs", "mail", "{mail}:in", "no}tag"} {
		id, err := c.XAdd(bg, XAddArgs{Stream: key, Values: []string{"n", "0"}})
		require.NoError(t, err)
		w := StreamWorker{Client: c, Options: StreamOptions{Stream: key, Group: "workers"}, Delete: true}

		requireStatus(t, w, StreamStatus{Entries: 1})
		requireCanceled(t, w, id)
		requireStatus(t, w, StreamStatus{})
	}
}
