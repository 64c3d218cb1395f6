package beanstalkd

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/carry"
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/faults/tally"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
)

func TestServerCloseIsDetectedWhileIdle(t *testing.T) {
	t.Parallel()
	srv := testserver.StartBeanstalkd(t)
	ended := make(sessionEnds, 10)
	c := realClient(t, srv.Addr(), func(o *Options) { o.Engine.Observer = ended })
	_, err := c.Put(bg, &Put{Body: []byte("a")})
	require.NoError(t, err)
	srv.Kill9()
	ev := <-ended
	require.Equal(t, "cut", ev.Reason)
	srv.Restart()
	p := &Put{Body: []byte("b")}
	_, err = c.Put(bg, p)
	require.NoError(t, err)
	require.Equal(t, 1, p.Sends)
	require.Equal(t, map[string]int{"b": 1}, testserver.AskTubes(t, srv.Addr()).Count("default"))
}

// If a canceled reserve stayed active on the server, it would take the next job and no worker would
// receive it.
func TestCanceledReserveLosesNoJob(t *testing.T) {
	t.Parallel()
	srv := testserver.StartBeanstalkd(t)
	producer := realClient(t, srv.Addr(), nil)
	first, second := realConsumer(t, srv.Addr(), nil), realConsumer(t, srv.Addr(), nil)
	rng := rand.New(rand.NewPCG(3, 4))
	got := map[string]int{}
	firsts := 0
	rounds := tally.Count(60, 200)
	for round := range rounds {
		body := fmt.Sprint(round)
		ctx, cancel := context.WithTimeout(bg, 10*time.Millisecond)
		put := make(chan error, 1)
		time.AfterFunc(4*time.Millisecond+time.Duration(rng.Int64N(int64(8*time.Millisecond))), func() {
			_, err := producer.Put(bg, &Put{Body: []byte(body)})
			put <- err
		})
		j, err := first.Reserve(ctx)
		cancel()
		if err == nil {
			firsts++
		} else {
			require.ErrorIs(t, err, context.DeadlineExceeded)
			j, err = second.ReserveWithTimeout(bg, 20*time.Second)
			require.NoError(t, err, "round %d: the job is with nobody", round)
		}
		got[string(j.Body)]++
		require.NoError(t, j.Delete(bg))
		require.NoError(t, <-put)
	}
	require.Len(t, got, rounds)
	t.Logf("%d of %d went to the first", firsts, rounds)
	require.Empty(t, testserver.AskTubes(t, srv.Addr()).Count("default"))
}

// The reserve is always canceled before the put, so the second consumer must get the job at once.
func TestNextJobGoesToAnotherConsumerAfterCancel(t *testing.T) {
	t.Parallel()
	srv := testserver.StartBeanstalkd(t)
	c := realClient(t, srv.Addr(), nil)
	first, second := realConsumer(t, srv.Addr(), nil), realConsumer(t, srv.Addr(), nil)
	w := testserver.AskTubes(t, srv.Addr())
	ctx, cancel := context.WithCancel(bg)
	gave := make(chan error, 1)
	go func() {
		_, err := first.Reserve(ctx)
		gave <- err
	}()
	for w.Stat("stats", "current-waiting") != 1 {
	}
	cancel()
	require.ErrorIs(t, <-gave, context.Canceled)
	id, err := c.Put(bg, &Put{Body: []byte("x")})
	require.NoError(t, err)
	j, err := second.Reserve(bg)
	require.NoError(t, err)
	require.Equal(t, id, j.ID)
	require.NoError(t, j.Delete(bg))
}

// A waiting reserve must not delay the puts of other callers.
func TestWaitingReserveDoesNotBlockPuts(t *testing.T) {
	t.Parallel()
	srv := testserver.StartBeanstalkd(t)
	c := realClient(t, srv.Addr(), nil)
	worker := realConsumer(t, srv.Addr(), nil, "rare")
	rare := realClient(t, srv.Addr(), func(o *Options) { o.Tube = "rare" })
	w := testserver.AskTubes(t, srv.Addr())
	got := make(chan error, 1)
	go func() {
		j, err := worker.Reserve(bg)
		if err == nil && string(j.Body) != "at last" {
			err = errors.New("another job")
		}
		got <- err
	}()
	for w.Stat("stats", "current-waiting") != 1 {
	}
	var wg sync.WaitGroup
	for range 16 {
		wg.Go(func() {
			for range 100 {
				_, err := c.Put(bg, &Put{Body: []byte("x")})
				require.NoError(t, err)
			}
		})
	}
	wg.Wait()
	require.Equal(t, 1, w.Stat("stats", "current-waiting"))
	_, err := rare.Put(bg, &Put{Body: []byte("at last")})
	require.NoError(t, err)
	require.NoError(t, <-got)
}

func TestWorkerRestartsLoseNoJobs(t *testing.T) {
	t.Parallel()
	srv := testserver.StartBeanstalkd(t, "-b", ".")
	c := realClient(t, srv.Addr(), nil)
	const jobs = 60
	for i := range jobs {
		_, err := c.Put(bg, &Put{Body: fmt.Appendf(nil, "%d", i)})
		require.NoError(t, err)
	}
	done := map[string]int{}
	for life := 0; len(done) < jobs; life++ {
		worker, err := NewConsumer(Options{Addr: srv.Addr()})
		require.NoError(t, err)
		wait := 20 * time.Second // time for the server to release the previous worker's jobs
		var held []*Job
		for range 15 {
			j, err := worker.ReserveWithTimeout(bg, wait)
			wait = 0
			if errors.Is(err, ErrTimedOut) {
				break
			}
			require.NoError(t, err)
			held = append(held, j)
			if len(held)%2 == 1 {
				require.NoError(t, j.Delete(bg))
				done[string(j.Body)]++
			}
		}
		require.NotEmpty(t, held, "%d of %d jobs are done, and no other is there", len(done), jobs)
		if life%2 == 1 {
			srv.Kill9()
			<-held[0].Lost()
			srv.Restart()
			err := held[len(held)-1].Delete(bg)
			require.ErrorIs(t, err, ErrReservationLost)
			require.Equal(t, carry.NotSent, fdengine.FateOf(err))
		}
		end(t, worker) // close the worker while it still has reserved jobs
	}
	for body, n := range done {
		require.Equal(t, 1, n, body)
	}
	require.Empty(t, testserver.AskTubes(t, srv.Addr()).Count("default"))
}

// A reservation is lost with its connection, and the job is redelivered. A late Delete must then
// fail instead of deleting a job that another worker holds.
func TestLateDeleteKeepsAnotherWorkersJob(t *testing.T) {
	t.Parallel()
	srv := testserver.StartBeanstalkd(t)
	c := realClient(t, srv.Addr(), nil)
	id, err := c.Put(bg, &Put{Body: []byte("x"), TTR: time.Minute})
	require.NoError(t, err)
	first, second := realConsumer(t, srv.Addr(), nil), realConsumer(t, srv.Addr(), nil)
	old, err := first.Reserve(bg)
	require.NoError(t, err)
	testserver.Escalate(t, func(timeout time.Duration) bool {
		ctx, cancel := context.WithTimeout(context.Background(), timeout)
		defer cancel()
		_, err = first.Reserve(ctx) // when ctx expires, the Consumer closes its connection
		return !errors.Is(err, fdengine.ErrNotSent)
	})
	require.ErrorIs(t, err, context.DeadlineExceeded)
	mine, err := second.Reserve(bg)
	require.NoError(t, err)
	require.Equal(t, id, mine.ID)
	require.ErrorIs(t, old.Delete(bg), ErrReservationLost)
	require.ErrorIs(t, old.Release(bg, 0, 0), ErrReservationLost)
	require.NoError(t, mine.Touch(bg))
	require.NoError(t, mine.Delete(bg))
}

func TestDeadlineSoonPrecedesReservationLoss(t *testing.T) {
	testserver.EscalateFrom(t, time.Second, func(ttr time.Duration) bool {
		srv := testserver.StartBeanstalkd(t)
		witness := testserver.AskTubes(t, srv.Addr())
		expiries := func() int { return witness.Stat("stats", "job-timeouts") }
		_, err := realClient(t, srv.Addr(), nil).Put(bg, &Put{Body: []byte("x"), TTR: ttr})
		require.NoError(t, err)

		first, second := realConsumer(t, srv.Addr(), nil), realConsumer(t, srv.Addr(), nil)
		j, err := first.Reserve(bg)
		require.NoError(t, err)
		_, err = first.Reserve(bg)
		if err == nil && expiries() > 0 { // the reservation expired before the server could warn
			return false
		}
		require.ErrorIs(t, err, ErrDeadlineSoon)

		// The second consumer gets the job when its TTR expires. After a DEADLINE_SOON, the server
		// sometimes notices the expiry only when the connection that holds the job sends a command.
		mine, err := second.ReserveWithTimeout(bg, 2*time.Second)
		for polls := 0; errors.Is(err, ErrTimedOut) && polls < 15; polls++ {
			require.NoError(t, first.Do(bg, ListTubeUsed()))
			mine, err = second.ReserveWithTimeout(bg, 2*time.Second)
		}
		require.NoError(t, err)
		require.Equal(t, j.ID, mine.ID)

		err = j.Delete(bg)
		if err == nil && expiries() > 1 { // the second reservation has expired too
			return false
		}
		require.ErrorIs(t, err, ErrReservationLost)
		require.ErrorIs(t, err, ErrNotFound)
		require.NoError(t, mine.Delete(bg))
		return true
	})
}
