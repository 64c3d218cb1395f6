package redis

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
)

// requireCanceled cancels a job twice, and expects to find it once.
func requireCanceled(t *testing.T, w StreamWorker, id string) {
	t.Helper()
	for _, want := range []bool{true, false} {
		found, err := w.Cancel(bg, id)
		require.NoError(t, err)
		require.Equal(t, want, found, id)
	}
}

func TestCancelRemovesAJobInEachState(t *testing.T) {
	s, c := withJobs(t, 0)
	outcomes := map[string]error{"1-0": Snooze(time.Hour), "2-0": RetryAfter(2*time.Hour, nil), "3-0": RetryAfter(time.Hour, nil), "4-0": Snooze(time.Hour)}
	for _, id := range []string{"1-0", "2-0", "3-0", "4-0"} {
		s.Text("XADD", "jobs", id, "n", id)
	}
	stop := runWorker(t, parkingWorker(c, func(_ context.Context, j *Job) error { return outcomes[j.ID] }))
	awaitWorker(t, func() bool { return c.Stats().Consumers.Released == 4 })
	stop()
	s.Text("XADD", "jobs", "5-0", "n", "parked after many tries")
	s.Int("ZADD", parkedJobs, "0", "5-0 1000")
	s.Text("XADD", "jobs", "6-0", "n", "unread")

	s.Text(strings.Fields("ACL SETUSER app on >secret ~jobs ~" + parkedJobs + " +eval +xack +xdel +zrem +cluster|slots")...)
	s.Text("CONFIG", "SET", "maxmemory", "1")
	web := workerOf(connect(t, Options{Addr: s.Addr(), Username: "app", Password: "secret"}), nil)
	for _, id := range []string{"01-00", "2-0", "3-0", "5-0", "6-0"} {
		requireCanceled(t, web, id)
	}
	require.Empty(t, pendingJobs(t, s))
	require.Equal(t, []any{"4-0 0"}, rowsOf(t, s, "ZRANGE", parkedJobs, "0", "-1"))

	s.Text("CONFIG", "SET", "maxmemory", "0")
	endPauses(s)
	stop = runWorker(t, parkingWorker(c, finishJob))
	awaitEntries(t, s, "jobs", 0)
	stop()
	require.Equal(t, ConsumerStats{Delivered: 5, Released: 4, Deleted: 1}, c.Stats().Consumers)
}

func TestCancelEndsARunningJobAtItsRenewal(t *testing.T) {
	s, c := withJobs(t, 1)
	cause := make(chan error, 1)
	w := workerOf(c, func(ctx context.Context, j *Job) error {
		_, err := workerOf(c, nil).Cancel(bg, j.ID)
		if err == nil {
			<-ctx.Done()
			err = context.Cause(ctx)
		}
		cause <- err
		return ErrDoNotRetry
	})
	w.Options.TTR = 6 * time.Second
	w.Timeout = time.Minute
	stop := runWorker(t, w)

	require.ErrorIs(t, <-cause, ErrReservationLost)
	stop()
	require.Empty(t, deadLetters(t, s))
	require.Equal(t, ConsumerStats{Delivered: 1, ReservationsLost: 1}, c.Stats().Consumers)
}

func TestARefusedCancelChangesNothing(t *testing.T) {
	s, c := withJobs(t, 0)
	s.Text("XADD", "jobs", "5-0", "n", "0")
	makeJobsDue(t, s, 1)
	s.Int("ZADD", parkedJobs, "0", "5-0 0")

	w := workerOf(c, nil)
	for _, id := range []string{"", "5", "5-", "5-*", "-0", "+5-0", "5-0 ", "5-0-0", "18446744073709551616-0"} {
		_, err := w.Cancel(bg, id)
		require.ErrorContains(t, err, "must be complete", id)
		require.ErrorIs(t, err, fdengine.ErrNotSent)
	}
	w.Delete = false
	require.ErrorContains(t, second(w.Cancel(bg, "5-0")), "needs Delete")

	for _, denied := range []string{"xdel", "xack", "zrem"} {
		s.Text("ACL", "SETUSER", denied, "on", ">secret", "~*", "+@all", "-"+denied)
		w := workerOf(connect(t, Options{Addr: s.Addr(), Username: denied, Password: "secret"}), nil)
		require.Error(t, second(w.Cancel(bg, "5-0")), denied)
	}

	require.Equal(t, 1, s.Int("XLEN", "jobs"))
	require.Equal(t, 1, s.Int("ZCARD", parkedJobs))
	require.Len(t, pendingJobs(t, s), 1)
}

// Since Redis 7, the renewal that precedes a parking cannot tell a cancel from a trim.
func TestJobCanceledWhileItIsParkedIsNotDead(t *testing.T) {
	for _, before := range []string{"XPENDING", "XCLAIM", "EVAL"} {
		for name, outcome := range map[string]error{"snooze": Snooze(time.Hour), "long retry": RetryAfter(2*time.Hour, nil)} {
			t.Run(name+" before "+before, func(t *testing.T) {
				s, web := withJobs(t, 0)
				s.Text("XADD", "jobs", "5-0", "n", "0")

				var handled, canceled atomic.Bool
				cancelOnce := func(ctx context.Context, call *Call) (context.Context, error) {
					concernsJob := slices.ContainsFunc(slices.Collect(call.Cmds[0].Arguments()), func(arg []byte) bool { return string(arg) == "5-0" })
					if handled.Load() && call.Name == before && concernsJob && canceled.CompareAndSwap(false, true) {
						found, err := workerOf(web, nil).Cancel(bg, "5-0")
						assert.NoError(t, err)
						assert.True(t, found)
					}
					return ctx, nil
				}
				c := connect(t, Options{Addr: s.Addr()}).WithInterceptors(Interceptor{Before: cancelOnce})
				stop := runWorker(t, parkingWorker(c, func(context.Context, *Job) error {
					handled.Store(true)
					return outcome
				}))

				awaitWorker(t, func() bool { return c.Stats().Consumers.ReservationsLost+c.Stats().Consumers.Dead > 0 })
				stop()
				require.True(t, canceled.Load())
				require.Zero(t, s.Int("EXISTS", deadJobs, parkedJobs))
				require.Equal(t, ConsumerStats{Delivered: 1, ReservationsLost: 1}, c.Stats().Consumers)
			})
		}
	}
}

func TestCancelOfAParkedJobWritesLittle(t *testing.T) {
	t.Parallel()
	s := start(t, testserver.RedisOptions{Args: []string{"--appendonly", "yes", "--appendfsync", "no"}})
	w := workerOf(connect(t, Options{Addr: s.Addr()}), nil)
	written := func() (n int) {
		_, rest, _ := strings.Cut(s.Text("INFO", "persistence"), "aof_current_size:")
		_, err := fmt.Sscan(rest, &n)
		require.NoError(t, err)
		return n
	}

	for spent, limit := range map[int]int{0: 200, 19: 200, 20: 500, 39: 500, 999: 500, 1000: 500} {
		id := s.Text("XADD", "jobs", "*", "n", "0")
		s.Int("ZADD", parkedJobs, "0", fmt.Sprint(id, " ", spent))
		before := written()

		requireCanceled(t, w, id)
		require.Less(t, written()-before, limit, "after %d tries", spent)
		require.Zero(t, s.Int("EXISTS", parkedJobs))
	}
}

// A group that was recreated delivers its parked jobs again, so a job can be in several states at once.
func TestCancelLeavesNoTraceAfterTheGroupChanged(t *testing.T) {
	s, c := withJobs(t, 0)
	const (
		create = "XGROUP CREATE jobs workers 0"
		read   = "XREADGROUP GROUP workers w STREAMS jobs >"
	)
	for _, spent := range []int{0, 19, 20, 1000} {
		for _, commands := range [][]string{nil, {create}, {create, read}, {create, "XTRIM jobs MAXLEN 0"}, {"DEL jobs"}} {
			s.Text("FLUSHALL")
			s.Text("XADD", "jobs", "5-0", "n", "0")
			s.Int("ZADD", parkedJobs, "0", fmt.Sprint("5-0 ", spent))
			s.Int("ZADD", parkedJobs, "0", "5-01 0", "0", "15-0 0")
			for _, command := range commands {
				_, err := s.Do(strings.Fields(command)...)
				require.NoError(t, err)
			}

			requireCanceled(t, workerOf(c, nil), "5-0")
			require.Equal(t, []any{"15-0 0", "5-01 0"}, rowsOf(t, s, "ZRANGE", parkedJobs, "0", "-1"), "%d tries, %q", spent, commands)
			require.Zero(t, s.Int("XLEN", "jobs"))
		}
	}
}
