package redis

import (
	"context"
	"fmt"
	"io"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/carry"
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
)

// expireJob simulates the expiry of a job's TTR by setting its idle time to two hours.
func expireJob(s *testserver.Redis, consumer string, job *Job) {
	s.Text("XCLAIM", "jobs", "workers", consumer, "0", job.ID, "IDLE", "7200000", "JUSTID")
}

// awaitAge waits until the server reports that an entry has been pending for age.
func awaitAge(t *testing.T, c *Client, id string, age time.Duration) {
	t.Helper()
	pollUntil(t, func() bool { return pendingEntry(t, c, id).Idle >= age })
}

func groupMembers(t *testing.T, c *Client) (names []string) {
	list, err := c.XInfoConsumers(bg, "jobs", "workers")
	require.NoError(t, err)
	for _, m := range list {
		names = append(names, m.Name)
	}
	return names
}

// hooked is a client with one-shot hooks, keyed by command name. A hook replaces the next command
// of that name, and may call run to send it.
type hooked struct {
	*Client
	hooks map[string]func(run func() error) error
}

func (h hooked) around(cmd fdengine.Command, run func() error) error {
	name := fdengine.NameOf(cmd)
	if hook := h.hooks[name]; hook != nil {
		delete(h.hooks, name)
		return hook(run)
	}
	return run()
}

func (h hooked) Do(ctx context.Context, cmd fdengine.Command) error {
	return h.around(cmd, func() error { return h.Client.Do(ctx, cmd) })
}

func (h hooked) Blocking(ctx context.Context, cmd *Cmd) error {
	return h.around(cmd, func() error { return h.Client.Blocking(ctx, cmd) })
}

func hookable(c *Client) hooked { return hooked{c, map[string]func(func() error) error{}} }

var errReplyLost = &fdengine.CallError{Fate: carry.MaybeExecuted, Cause: io.EOF}

func TestConsumerSlowFailureStarvesNoNewJob(t *testing.T) {
	_, client := withJobs(t, 2)
	c := consume(t, client, "me", batchOf(1))
	for failures := 0; ; failures++ {
		job := reserveJob(t, c)
		if job.Fields["n"] == "1" {
			return
		}
		require.Less(t, failures, 2, "the failing job was redelivered twice in a row")
		// Hold the job for longer than the consumer's pause between scans for jobs to redeliver.
		awaitAge(t, client, job.ID, 1050*time.Millisecond)
		require.NoError(t, job.Release(bg))
	}
}

func TestConsumerExpiredBacklogStarvesNoNewJob(t *testing.T) {
	s, client := withJobs(t, 31)
	dead := consume(t, client, "dead", batchOf(30))
	var held []*Job
	for range 30 {
		held = append(held, reserveJob(t, dead))
	}
	for _, job := range held {
		expireJob(s, "dead", job)
	}
	c := consume(t, client, "me", batchOf(10))
	require.Equal(t, 2, reserveJob(t, c).Deliveries)
	require.Equal(t, "30", reserveJob(t, c).Fields["n"])
	require.Equal(t, once(1, 29), work(t, c, 29))
}

func TestConsumerFindsAReleaseBehindALongPendingList(t *testing.T) {
	_, client := withJobs(t, 2001)
	reserveJob(t, consume(t, client, "others", batchOf(2000)))
	job := reserveJob(t, consume(t, client, "a", batchOf(1)))
	require.NoError(t, job.Release(bg))
	h := hookable(client)
	h.hooks["XREADGROUP"] = func(run func() error) error {
		t.Error("the first scan missed the job")
		return run()
	}
	require.Equal(t, job.ID, reserveJob(t, consume(t, h, "b", batchOf(1))).ID)
}

func TestConsumerPagesThroughALongPendingList(t *testing.T) {
	s, client := withJobs(t, 10001)
	dead := consume(t, client, "dead", batchOf(10001))
	first := reserveJob(t, dead)
	list, err := client.XPendingExt(bg, XPendingExtArgs{Stream: "jobs", Group: "workers", Start: "-", End: "+", Count: 1001})
	require.NoError(t, err)
	expireJob(s, "dead", first)
	s.Text("XCLAIM", "jobs", "workers", "dead", "0", list[1000].ID, "IDLE", "7200000", "JUSTID")
	c := consume(t, client, "me", batchOf(1))
	require.Equal(t, "0", reserveJob(t, c).Fields["n"])
	require.Equal(t, "1000", reserveJob(t, c).Fields["n"])
}

func TestConsumerStartsTheTTRAtReserve(t *testing.T) {
	_, client := withJobs(t, 2)
	c := consume(t, client, "me", batchOf(10))
	awaitAge(t, client, reserveJob(t, c).ID, 250*time.Millisecond) // simulates work on the first job
	began := time.Now()
	job := reserveJob(t, c)
	idle := pendingEntry(t, client, job.ID).Idle
	require.LessOrEqual(t, idle, time.Since(began)+5*time.Millisecond)
	require.Equal(t, 1, job.Deliveries)
}

func TestConsumerStaleHolderLosesItsReservation(t *testing.T) {
	t.Parallel()
	for name, lose := range map[string]func(*testing.T, *testserver.Redis, *Job){
		"expired":  func(_ *testing.T, s *testserver.Redis, j *Job) { expireJob(s, "me", j) },
		"released": func(t *testing.T, _ *testserver.Redis, j *Job) { require.NoError(t, j.Release(bg)) },
		"group recreated": func(t *testing.T, s *testserver.Redis, j *Job) {
			s.Text("XGROUP", "DESTROY", "jobs", "workers")
			require.ErrorIs(t, j.Touch(bg), ErrReservationLost)
			s.Text("XGROUP", "CREATE", "jobs", "workers", "0")
		},
	} {
		t.Run(name, func(t *testing.T) {
			s, client := withJobs(t, 1)
			c := consume(t, client, "me", batchOf(10))
			stale := reserveJob(t, c)
			lose(t, s, stale)
			current := reserveJob(t, c)
			require.ErrorIs(t, stale.Touch(bg), ErrReservationLost)
			require.ErrorIs(t, stale.Release(bg), ErrReservationLost)
			require.Less(t, pendingEntry(t, client, current.ID).Idle, time.Hour)
			require.NoError(t, current.Touch(bg))
			require.NoError(t, stale.Ack(bg), "the work was done")
			require.Zero(t, pendingOf(t, client))
		})
	}
}

func TestConsumerReclaimsAnEntryWithoutAnOwner(t *testing.T) {
	t.Parallel()
	s := start(t, testserver.RedisOptions{Binary: testserver.ChooseRedis(t, testserver.Version{Major: 8, Minor: 8})})
	client := connect(t, Options{Addr: s.Addr()})
	addJobs(t, client, 0, 1)
	c := consume(t, client, "me", batchOf(1))
	job := reserveJob(t, c)
	s.Text("XNACK", "jobs", "workers", "FAIL", "IDS", "1", job.ID)
	require.ErrorIs(t, job.Touch(bg), ErrReservationLost)
	require.Equal(t, 2, reserveJob(t, c).Deliveries)
}

func TestConsumerTouchDoesNotUndoARelease(t *testing.T) {
	_, client := withJobs(t, 1)
	job := reserveJob(t, consume(t, client, "me", batchOf(1)))
	require.NoError(t, job.Release(bg))
	require.ErrorIs(t, job.Touch(bg), ErrReservationLost)
	require.NoError(t, job.Release(bg), "it may be repeated")
	require.GreaterOrEqual(t, pendingEntry(t, client, job.ID).Idle, time.Hour)
}

// A consumer must not take a job back from another worker. Here that worker gets the job between
// the consumer's ownership check and its XCLAIM, or between a release and its retry.
func TestConsumerNeverDisplacesAnotherWorker(t *testing.T) {
	s, client := withJobs(t, 3)
	h := hookable(client)
	c := consume(t, h, "me", batchOf(3))
	jobs := []*Job{reserveJob(t, c), reserveJob(t, c), reserveJob(t, c)}
	rivals := 0
	take := func() {
		rivals++
		reserveJob(t, consume(t, client, fmt.Sprint("rival", rivals), batchOf(1)))
	}
	for i, act := range []func(*Job, context.Context) error{(*Job).Touch, (*Job).Release} {
		expireJob(s, "me", jobs[i])
		h.hooks["XCLAIM"] = func(run func() error) error { take(); return run() }
		require.ErrorIs(t, act(jobs[i], bg), ErrReservationLost)
	}
	h.hooks["XCLAIM"] = func(run func() error) error {
		require.NoError(t, run())
		take()
		return errReplyLost
	}
	require.NoError(t, jobs[2].Release(bg))
	for _, job := range jobs {
		p := pendingEntry(t, client, job.ID)
		require.NotEqual(t, "me", p.Consumer)
		require.Less(t, p.Idle, time.Hour)
	}
}

func TestConsumerLeavesTheGroupOnceNothingIsPending(t *testing.T) {
	_, client := withJobs(t, 5)
	done := consume(t, client, "done", batchOf(1))
	require.NoError(t, reserveJob(t, done).Ack(bg))
	require.NoError(t, done.Close())
	require.Empty(t, groupMembers(t, client))

	busy := consume(t, client, "busy", batchOf(1))
	job := reserveJob(t, busy)
	require.NoError(t, busy.Close())
	require.Equal(t, "busy", pendingEntry(t, client, job.ID).Consumer)
	require.NoError(t, job.Delete(bg))
	require.Empty(t, groupMembers(t, client))

	ahead := consume(t, client, "ahead", batchOf(10))
	require.NoError(t, reserveJob(t, ahead).Ack(bg))
	require.NoError(t, ahead.Close())
	require.Equal(t, 2, pendingOf(t, client))
	heir := consume(t, client, "heir", batchOf(10))
	for range 2 {
		require.NoError(t, reserveJob(t, heir).Ack(bg))
	}
	require.NoError(t, heir.Close())
	require.Empty(t, groupMembers(t, client))
}

func TestConsumerLeavesTheGroupFromAWaitingReserve(t *testing.T) {
	s, admin := withJobs(t, 1)
	c := consume(t, connect(t, Options{Addr: s.Addr(), CancelWait: time.Minute}), "me", nil)
	require.NoError(t, reserveJob(t, c).Ack(bg))
	reserved := make(chan error, 1)
	go func() { reserved <- second(c.Reserve(bg)) }()
	pollUntil(t, func() bool { return strings.Contains(s.Text("INFO", "clients"), "blocked_clients:1") })
	require.NoError(t, c.Close())
	require.ErrorIs(t, <-reserved, fdengine.ErrClosed)
	require.Empty(t, groupMembers(t, admin))
}

func TestConsumerCloseReleasesTheEntriesOfALostRead(t *testing.T) {
	_, client := withJobs(t, 3)
	h := hookable(client)
	c := consume(t, h, "cut", batchOf(10))
	ctx, cancel := context.WithCancel(bg)
	defer cancel()
	require.NoError(t, c.group.create(bg))
	h.hooks["XREADGROUP"] = func(run func() error) error {
		require.NoError(t, run())
		cancel()
		return errReplyLost
	}
	_, err := c.Reserve(ctx)
	require.ErrorIs(t, err, context.Canceled)
	require.Equal(t, 3, pendingOf(t, client))
	require.NoError(t, c.Close())

	other := consume(t, client, "other", batchOf(10))
	for range 3 {
		require.NoError(t, reserveJob(t, other).Ack(bg))
	}
}

func TestConsumerCloseStaysInGroupIfEntriesMayBePending(t *testing.T) {
	s, client := withJobs(t, 2)
	h := hookable(client)
	c := consume(t, h, "cut", batchOf(1))
	require.NoError(t, reserveJob(t, c).Ack(bg))
	ctx, cancel := context.WithCancel(bg)
	defer cancel()
	h.hooks["XREADGROUP"] = func(func() error) error { cancel(); return errReplyLost }
	_, err := c.Reserve(ctx)
	require.ErrorIs(t, err, context.Canceled)
	require.NoError(t, c.Close())
	require.Equal(t, []string{"cut"}, groupMembers(t, client))

	c = consume(t, h, "raced", batchOf(1))
	require.NoError(t, reserveJob(t, c).Ack(bg))
	addJobs(t, client, 2, 1)
	h.hooks["EVAL"] = func(run func() error) error {
		s.Text("XREADGROUP", "GROUP", "workers", "raced", "STREAMS", "jobs", ">")
		return run()
	}
	require.NoError(t, c.Close())
	require.Equal(t, 1, pendingOf(t, client))
}

// The ACL grants only the commands that consumers needed in the first release, which excludes EVAL.
func TestConsumerNeedsNoScripts(t *testing.T) {
	s, admin := withJobs(t, 3)
	rights := "ACL SETUSER worker on >secret ~jobs +xreadgroup +xpending +xautoclaim +xclaim +xack +xdel +xgroup|create +multi +exec +ping"
	if onCluster(t) {
		rights += " +cluster"
	}
	s.Text(strings.Fields(rights)...)
	client := connect(t, Options{Addr: s.Addr(), Username: "worker", Password: "secret"})
	first := consume(t, client, "first", batchOf(10))
	job := reserveJob(t, first)
	require.NoError(t, job.Touch(bg))
	require.NoError(t, job.Release(bg))
	require.NoError(t, first.Close())
	second := consume(t, client, "second", batchOf(10))
	for range 3 {
		require.NoError(t, reserveJob(t, second).Delete(bg))
	}
	require.NoError(t, second.Close())
	require.Zero(t, s.Int("XLEN", "jobs"))
	require.Equal(t, []string{"first", "second"}, groupMembers(t, admin))
}

func TestConsumerDrainsAFullServer(t *testing.T) {
	s, client := withJobs(t, 20)
	s.Text("XGROUP", "CREATE", "jobs", "workers", "0")
	s.Text("CONFIG", "SET", "maxmemory", "1")
	require.Equal(t, "OOM", codeOf(client.Do(bg, XAdd("jobs", "*", "n", "20"))))
	first := consume(t, client, "first", batchOf(10))
	job := reserveJob(t, first)
	require.NoError(t, job.Touch(bg))
	require.NoError(t, job.Release(bg))
	require.NoError(t, first.Close())
	second := consume(t, client, "second", batchOf(10))
	for range 20 {
		require.NoError(t, reserveJob(t, second).Delete(bg))
	}
	require.NoError(t, second.Close())
	require.Zero(t, s.Int("XLEN", "jobs"))
	require.Zero(t, pendingOf(t, client))
}

// The server can delay a pending job for one TTR at most, so a longer delay is refused.
func TestReleaseAfterRefusesADelayAboveTheTTR(t *testing.T) {
	_, client := withJobs(t, 1)
	job := reserveJob(t, consume(t, client, "me", func(o *StreamOptions) { o.TTR = time.Hour }))

	err := job.ReleaseAfter(bg, time.Hour+time.Second)
	require.ErrorIs(t, err, ErrInvalidArgument)
	require.ErrorIs(t, err, fdengine.ErrNotSent)
	require.ErrorContains(t, err, "StreamWorker with Delete")

	require.NoError(t, job.Touch(bg), "the job is still reserved")
	require.NoError(t, job.ReleaseAfter(bg, time.Hour))
}
