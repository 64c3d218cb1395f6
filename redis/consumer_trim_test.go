package redis

import (
	"context"
	"io"
	"log/slog"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
	"github.com/fdengine/fullduplex/pool"
)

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
	s, client := withJobs(t, 3)
	c := consume(t, client, "me", batchOf(1))
	acked, deleted := reserveJob(t, c), reserveJob(t, c)
	inDoubt := reserveJob(t, consume(t, ackInDoubt{client}, "other", batchOf(1)))
	trimJobs(s)
	for job, complete := range map[*Job]func(*Job) error{
		acked:   func(j *Job) error { return j.Ack(bg) },
		deleted: func(j *Job) error { return j.Delete(bg) },
		inDoubt: func(j *Job) error { requireMaybe(t, j.Ack(bg)); return nil },
	} {
		require.NoError(t, job.Touch(bg))
		require.NoError(t, job.Touch(bg))
		require.NoError(t, complete(job))
		require.ErrorIs(t, job.Touch(bg), ErrReservationLost)
	}
}

// ackInDoubt runs each XACK, and reports that its reply was lost.
type ackInDoubt struct{ *Client }

func (c ackInDoubt) Do(ctx context.Context, cmd fdengine.Command) error {
	err := c.Client.Do(ctx, cmd)
	if plain, ok := cmd.(*Cmd); ok && plain.Name() == "XACK" {
		return &fdengine.CallError{Fate: fdengine.MaybeExecuted, Cause: io.EOF}
	}
	return err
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

// An entry that waits for longer than its TTR is dropped once it is no longer pending. That counts
// as a loss only if the entry was trimmed.
func TestConsumerCountsAndLogsTrimmedEntriesThatItDrops(t *testing.T) {
	t.Parallel()
	const ttr = 500 * time.Millisecond
	for name, test := range map[string]struct {
		remove func(s *testserver.Redis, id string)
		want   uint64
	}{
		"trimmed": {func(s *testserver.Redis, _ string) { trimJobs(s) }, 1},
		"trimmed and scanned": {func(s *testserver.Redis, id string) {
			trimJobs(s)
			s.Text("XCLAIM", "jobs", "workers", "other", "0", id, "JUSTID")
		}, 1},
		"acknowledged": {func(s *testserver.Redis, id string) { s.Text("XACK", "jobs", "workers", id) }, 0},
		"deleted": {func(s *testserver.Redis, id string) {
			s.Text("XACK", "jobs", "workers", id)
			s.Text("XDEL", "jobs", id)
		}, 0},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s, log := start(t, testserver.RedisOptions{}), new(lockedBuffer)
			client := connect(t, Options{Addr: s.Addr(), Engine: fdengine.Options{Logger: pool.NewLogger(slog.New(slog.NewTextHandler(log, nil)))}})
			addJobs(t, client, 0, 1)
			id := s.Text("XADD", "jobs", "*", "n", "1")
			if info, _ := client.XInfoStream(bg, "jobs"); info.MaxDeletedEntryID == "" {
				t.Skip("this server keeps trimmed entries pending")
			}
			c := consume(t, client, "me", func(o *StreamOptions) { o.TTR = ttr })
			require.NoError(t, reserveJob(t, c).Ack(bg))
			awaitAge(t, client, id, 2*ttr)
			test.remove(s, id)
			addJobs(t, client, 2, 1)
			require.Equal(t, "2", reserveJob(t, c).Fields["n"])
			require.Equal(t, ConsumerStats{Trimmed: test.want, Delivered: 2, Acked: 1}, c.Stats())
			require.Equal(t, c.Stats(), client.Stats().Consumers)
			if test.want > 0 {
				pollUntil(t, func() bool { return strings.Contains(log.text(), "key=jobs group=workers id="+id) })
			}
		})
	}
}
