package redis

import (
	"strconv"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/testserver"
)

func trimJobs(s *testserver.Redis) { s.Text("XTRIM", "jobs", "MAXLEN", "0") }

func TestConsumerDeliversPrefetchedEntriesAfterATrim(t *testing.T) {
	s, client := withJobs(t, 10)
	c := consume(t, client, "me", batchOf(10))
	require.NoError(t, reserveJob(t, c).Ack(bg))
	trimJobs(s)
	addJobs(t, client, 10, 1)
	time.Sleep(150 * time.Millisecond) // after this delay, prefetched entries are claimed again before delivery
	for i := 1; i <= 10; i++ {
		job := reserveJob(t, c)
		require.Equal(t, strconv.Itoa(i), job.Fields["n"])
		require.Equal(t, 1, job.Deliveries)
		require.NoError(t, job.Touch(bg))
		require.NoError(t, job.Ack(bg))
	}
	require.Zero(t, pendingOf(t, client))
}

func TestConsumerTouchesATrimmedJobUntilItIsCompleted(t *testing.T) {
	s, client := withJobs(t, 2)
	c := consume(t, client, "me", batchOf(1))
	acked, deleted := reserveJob(t, c), reserveJob(t, c)
	trimJobs(s)
	for job, complete := range map[*Job]func(*Job) error{
		acked:   func(j *Job) error { return j.Ack(bg) },
		deleted: func(j *Job) error { return j.Delete(bg) },
	} {
		require.NoError(t, job.Touch(bg))
		require.NoError(t, job.Touch(bg))
		require.NoError(t, complete(job))
		require.ErrorIs(t, job.Touch(bg), ErrReservationLost)
	}
}

func TestConsumerCannotReleaseTrimmedEntries(t *testing.T) {
	s, client := withJobs(t, 4)
	c := consume(t, client, "me", batchOf(10))
	job := reserveJob(t, c)
	s.Text("XTRIM", "jobs", "MAXLEN", "1")
	require.NoError(t, job.Touch(bg))
	if pendingOf(t, client) == 4 {
		t.Skip("this server keeps trimmed entries pending")
	}
	for range 2 {
		err := job.Release(bg)
		require.ErrorIs(t, err, ErrReservationLost)
		require.ErrorContains(t, err, "trimmed")
	}
	require.ErrorIs(t, job.Touch(bg), ErrReservationLost)
	require.ErrorContains(t, c.Close(), "cannot release 2 of the prefetched entries")
	require.Equal(t, "3", reserveJob(t, consume(t, client, "other", batchOf(10))).Fields["n"])
}
