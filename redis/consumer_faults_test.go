package redis

import (
	"context"
	"fmt"
	"io"
	"runtime"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/carry"
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
)

func TestConsumerSurvivesRestartAndGroupDeletion(t *testing.T) {
	t.Parallel()
	skipOnCluster(t, noReplicaOf)
	s := start(t, testserver.RedisOptions{Args: []string{"--appendonly", "yes", "--appendfsync", "always"}})
	client := connect(t, Options{Addr: s.Addr()})
	c := consume(t, client, "me", nil)
	addJobs(t, client, 0, 25)
	seen := map[string]int{}
	got := make(chan struct{}, 1000)
	var wg sync.WaitGroup
	ctx, cancel := context.WithCancel(bg)
	wg.Go(func() {
		for {
			job, err := c.Reserve(ctx)
			if err != nil {
				require.ErrorIs(t, err, context.Canceled)
				return
			}
			seen[job.Fields["n"]]++
			require.NoError(t, job.Delete(bg))
			got <- struct{}{}
		}
	})
	wait := func(n int) {
		for range n {
			<-got
		}
	}
	wait(25)
	for i := range 3 {
		s.Kill9()
		s.Restart()
		addJobs(t, client, 100*i+100, 20)
		wait(20)
		s.Text("FLUSHALL")
		addJobs(t, client, 100*i+120, 20)
		wait(20)
		s.Text("XGROUP", "DESTROY", "jobs", "workers")
		addJobs(t, client, 100*i+140, 20)
		wait(20)
		demote(t, s) // the server becomes a replica, as in a failover
		var adding sync.WaitGroup
		refusals := client.Stats().Engine.Refusals
		adding.Go(func() { addJobs(t, client, 100*i+160, 20) })
		pollUntil(t, func() bool { return client.Stats().Engine.Refusals > refusals })
		s.Text("REPLICAOF", "NO", "ONE")
		adding.Wait()
		wait(20)
	}
	cancel()
	wg.Wait()
	require.Len(t, seen, 25+240)
	for n, times := range seen {
		require.Equal(t, 1, times, n)
	}
	require.Equal(t, "0", s.Text("XLEN", "jobs"))
}

// The test's timeout for Reserve doubles each time it expires and halves after each job, so that on
// any machine it expires in every phase of Reserve. With a fixed timeout shorter than a dial, a cut
// connection would never be replaced.
func TestACancelledReserveLosesNothing(t *testing.T) {
	t.Parallel()
	s, jobs := start(t, testserver.RedisOptions{}), sized(80, 500)
	for name, wait := range map[string]time.Duration{"the server is asked": 0, "the connection is cut": -1} {
		t.Run(name, func(t *testing.T) {
			s.Text("FLUSHALL")
			client := connect(t, Options{Addr: s.Addr(), CancelWait: wait})
			c := consume(t, client, "me", func(o *StreamOptions) { o.TTR = time.Hour })
			var wg sync.WaitGroup
			wg.Go(func() {
				for i := range jobs {
					addJobs(t, client, i, 1)
				}
			})
			seen := map[string]int{}
			cancelled := 0
			for timeout := time.Millisecond; len(seen) < jobs; {
				require.Less(t, timeout, 30*time.Second, "an entry is stranded after %d jobs", len(seen))
				ctx, cancel := context.WithTimeout(bg, timeout)
				job, err := c.Reserve(ctx)
				cancel()
				if err != nil {
					require.ErrorIs(t, err, context.DeadlineExceeded)
					cancelled++
					timeout = 2*timeout + time.Microsecond
					continue
				}
				timeout /= 2
				seen[job.Fields["n"]]++
				require.NoError(t, job.Ack(bg))
			}
			wg.Wait()
			require.Equal(t, once(0, jobs), seen)
			require.NotZero(t, cancelled)
			require.Zero(t, pendingOf(t, client))
		})
	}
}

// Killed connections lose the replies to reads and acknowledgements, while short deadlines cancel
// calls to Reserve.
func TestJobsAreDeliveredOnceDespiteConnectionLoss(t *testing.T) {
	t.Parallel()
	s := start(t, testserver.RedisOptions{})
	jobs := sized(150, 3000)
	done := make(chan string, 2*jobs)
	ctx, cancel := context.WithCancel(bg)
	var wg sync.WaitGroup
	for i, version := range []int{2, 3} {
		client := connect(t, Options{Addr: s.Addr(), Protocol: version})
		c := consume(t, client, fmt.Sprint("c", i), nil)
		for range 4 {
			wg.Go(func() {
				for misses := 0; ctx.Err() == nil; misses++ {
					short, leave := context.WithTimeout(ctx, 5*time.Millisecond<<(misses/4))
					job, err := c.Reserve(short)
					leave()
					if err != nil {
						require.ErrorIs(t, err, short.Err())
						continue
					}
					misses = 0
					for job.Ack(bg) != nil { // retry until it succeeds
					}
					done <- job.Fields["n"]
				}
			})
		}
	}
	producer := connect(t, Options{Addr: s.Addr()})
	for i := range jobs / 10 {
		for j := range 10 {
			s.Text("XADD", "jobs", "*", "n", strconv.Itoa(10*i+j))
		}
		if i%3 == 0 {
			s.Text("CLIENT", "KILL", "TYPE", "normal")
		}
	}
	seen := map[string]int{}
	for range jobs {
		seen[<-done]++
	}
	cancel()
	wg.Wait()
	require.Equal(t, once(0, jobs), seen)
	require.Zero(t, pendingOf(t, producer))
}

// lossy is a client that simulates lost replies. Its next field maps command names to errors. The
// next successful command of such a name returns that error, although the server has run it.
type lossy struct {
	*Client
	next map[string]error
}

func (l *lossy) injectError(cmd fdengine.Command, err error) error {
	if c, ok := cmd.(*Cmd); ok && err == nil {
		err = l.next[c.Name()]
		delete(l.next, c.Name())
	}
	return err
}

func (l *lossy) Do(ctx context.Context, cmd fdengine.Command) error {
	return l.injectError(cmd, l.Client.Do(ctx, cmd))
}

func (l *lossy) Blocking(ctx context.Context, cmd *Cmd) error {
	return l.injectError(cmd, l.Client.Blocking(ctx, cmd))
}

func TestConsumerRecoversOnlyEntriesOfLostReplies(t *testing.T) {
	t.Parallel()
	s := start(t, testserver.RedisOptions{})
	l := &lossy{connect(t, Options{Addr: s.Addr()}), map[string]error{}}
	c := consume(t, l, "me", func(o *StreamOptions) { o.TTR = 30 * time.Minute })
	ctx, cancel := context.WithTimeout(bg, time.Minute) // shorter than the TTR, so no job is redelivered because it expired
	defer cancel()
	reserve := func(id string, deliveries int) {
		t.Helper()
		job, err := c.Reserve(ctx)
		require.NoError(t, err)
		require.Equal(t, id, job.ID)
		require.Equal(t, deliveries, job.Deliveries)
	}
	lost := &fdengine.CallError{Fate: carry.MaybeExecuted, Cause: io.EOF}
	add := func(id string) { s.Text("XADD", "jobs", id, "n", "1") }

	add("5-0")
	s.Text("XGROUP", "CREATE", "jobs", "workers", "0")
	s.Text("XREADGROUP", "GROUP", "workers", "other", "STREAMS", "jobs", ">")
	add("9-0")
	add("10-0")
	l.next["XREADGROUP"] = lost
	reserve("9-0", 2)
	l.next["XCLAIM"] = lost
	reserve("10-0", 3)
	s.Text("XCLAIM", "jobs", "workers", "other", "0", "5-0", "IDLE", "3600000", "JUSTID")
	reserve("5-0", 2)
	add("11-0")
	l.next["XREADGROUP"] = lost
	reserve("11-0", 2)

	s.Text("FLUSHALL") // entry ids may now start again from zero
	add("3-0")
	l.next["XREADGROUP"] = lost
	reserve("3-0", 2)

	// An entry that is too large to read must not block the entries after it.
	add("4-0")
	add("6-0")
	l.next["XREADGROUP"] = lost
	l.next["XCLAIM"] = &fdengine.CallError{Fate: carry.Answered, Class: fdengine.ErrTooLarge}
	_, err := c.Reserve(ctx)
	require.ErrorIs(t, err, fdengine.ErrTooLarge)
	reserve("6-0", 2)
}

// lateRead is a client whose first blocking read fails as if its connection were cut. That read
// reaches the server late, just before the second one.
type lateRead struct {
	*Client
	reads int
}

func (l *lateRead) Blocking(ctx context.Context, cmd *Cmd) error {
	l.reads++
	switch l.reads {
	case 1:
		return &fdengine.CallError{Fate: carry.MaybeExecuted, Cause: io.EOF}
	case 2:
		if err := l.Client.Blocking(ctx, cmd); err != nil {
			return err
		}
	}
	return l.Client.Blocking(ctx, cmd)
}

// The server may run a read from a cut connection after the consumer has already checked its
// pending entries.
func TestEntriesTakenLateByACutReadDoNotWaitForTheTTR(t *testing.T) {
	t.Parallel()
	s := start(t, testserver.RedisOptions{})
	client := connect(t, Options{Addr: s.Addr()})
	// The read that follows the late one is empty with 5 jobs, and returns further entries with 25.
	for _, jobs := range []int{5, 25} {
		s.Text("FLUSHALL")
		addJobs(t, client, 0, jobs)
		c := consume(t, &lateRead{Client: client}, "me", func(o *StreamOptions) { o.TTR = time.Hour })
		ctx, cancel := context.WithTimeout(bg, 20*time.Second)
		defer cancel()
		seen := map[string]int{}
		for range jobs {
			// Jobs stay unacknowledged, to check that none is redelivered while it is reserved.
			job, err := c.Reserve(ctx)
			require.NoError(t, err)
			seen[job.Fields["n"]]++
		}
		require.Equal(t, once(0, jobs), seen)
		require.Empty(t, work(t, c, 0))
	}
}

func TestUncertainAckIsReportedAndCanBeRetried(t *testing.T) {
	t.Parallel()
	s := start(t, testserver.RedisOptions{})
	client := connect(t, Options{Addr: s.Addr()})
	addJobs(t, client, 0, 2)
	c := consume(t, client, "me", nil)
	for _, done := range []func(*Job, context.Context) error{(*Job).Ack, (*Job).Delete} {
		job, err := c.Reserve(bg)
		require.NoError(t, err)
		s.Stop()
		testserver.Escalate(t, func(timeout time.Duration) bool {
			ctx, cancel := context.WithTimeout(context.Background(), timeout)
			defer cancel()
			err = done(job, ctx)
			return fdengine.FateOf(err) != carry.NotSent
		})
		requireMaybe(t, err)
		s.Cont()
		require.NoError(t, done(job, bg))
	}
	require.Zero(t, pendingOf(t, client))
	require.Equal(t, 1, s.Int("XLEN", "jobs"), "the second was deleted")
}

func TestReserveReturnsUnrecoverableErrors(t *testing.T) {
	t.Parallel()
	_, err := NewStreamConsumer(nil, StreamOptions{Stream: "s", Batch: -1, TTR: time.Microsecond})
	require.ErrorContains(t, err, `Name ""`)
	require.ErrorContains(t, err, "Batch is -1")
	require.ErrorContains(t, err, "TTR is 1µs")
	s := start(t, testserver.RedisOptions{})
	client := connect(t, Options{Addr: s.Addr(), Engine: fdengine.Options{MaxOutage: testserver.ShortTimeout}})
	awaitConnected(t, client)
	c := consume(t, client, "me", nil)
	do(t, client, Set("jobs", "no stream"))
	_, err = c.Reserve(bg)
	require.Equal(t, "WRONGTYPE", codeOf(err))
	do(t, client, Del("jobs"))
	addJobs(t, client, 0, 1)
	job, err := c.Reserve(bg)
	require.NoError(t, err)
	s.Kill9()
	_, err = c.Reserve(bg)
	require.ErrorIs(t, err, fdengine.ErrUnavailable)
	require.ErrorIs(t, job.Ack(bg), fdengine.ErrUnavailable)
}

func TestCloseInterruptsReserveDuringOutage(t *testing.T) {
	client := connect(t, Options{Addr: testserver.FreeAddr(t), Engine: fdengine.Options{MaxOutage: -1}})
	c := consume(t, client, "me", nil)
	ended := make(chan error)
	go func() { _, err := c.Reserve(bg); ended <- err }()
	for client.Stats().Pool.Dials == 0 {
		runtime.Gosched()
	}
	require.NoError(t, c.Close())
	require.ErrorIs(t, <-ended, fdengine.ErrClosed)
}
