package beanstalkd

import (
	"context"
	"fmt"
	"math"
	"net"
	"runtime"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/carry"
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/faults/tally"
	"github.com/fdengine/fullduplex/internal/testrig/memnet"
	"github.com/fdengine/fullduplex/internal/testrig/relay"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
)

// idleClosingConn is a connection that closes when its client has written nothing for a set time,
// as a load balancer would.
type idleClosingConn struct {
	net.Conn
	idle  time.Duration
	timer *time.Timer
}

func (b idleClosingConn) Write(p []byte) (int, error) {
	b.timer.Reset(b.idle)
	return b.Conn.Write(p)
}

func (s *fake) behindBalancer(idle, ping time.Duration) func(*Options) {
	return func(o *Options) {
		o.Engine.PingEvery = ping
		o.DialFunc = func(ctx context.Context, network, addr string) (net.Conn, error) {
			conn, err := s.net.Dial(ctx, network, addr)
			if err != nil {
				return nil, err
			}
			return idleClosingConn{conn, idle, time.AfterFunc(idle, func() { _ = conn.Close() })}, nil
		}
	}
}

// emptyTube is a script function that makes the fake server act as if it had no ready jobs: a
// reserve waits until its timeout. Only reserve-job returns a job.
func emptyTube(r request) string {
	var n time.Duration
	if _, err := fmt.Sscanf(r.Line, "reserve-with-timeout %d", &n); err == nil {
		time.Sleep(n * time.Second)
		return "TIMED_OUT\r\n"
	}
	if r.Line == "reserve" {
		return mute
	}
	return oneJob(r)
}

func TestReserveTimeoutSpansReconnects(t *testing.T) {
	for _, idle := range []time.Duration{300 * time.Millisecond, 1700 * time.Millisecond, time.Hour} {
		bubble(t, emptyTube, func(t *testing.T, s *fake) {
			c := s.consumer(t, s.behindBalancer(idle, 0))
			defer end(t, c)
			ctx, cancel := context.WithTimeout(bg, time.Minute)
			defer cancel()
			began := time.Now()
			_, err := c.ReserveWithTimeout(ctx, 3*time.Second)
			require.ErrorIs(t, err, ErrTimedOut)
			require.NotErrorIs(t, err, fdengine.ErrUnavailable)
			require.InDelta(t, 3.5, time.Since(began).Seconds(), 0.5, "idle limit %v", idle)
		})
	}
}

func TestReserveTimeoutEndsWhenEveryReserveIsCut(t *testing.T) {
	bubble(t, replyTo("reserve", drop, nil), func(t *testing.T, s *fake) {
		c := s.consumer(t, nil)
		defer end(t, c)
		ctx, cancel := context.WithTimeout(bg, time.Minute)
		defer cancel()
		began := time.Now()
		_, err := c.ReserveWithTimeout(ctx, 3*time.Second)
		require.ErrorIs(t, err, ErrTimedOut)
		require.ErrorIs(t, err, fdengine.ErrUnavailable)
		require.Equal(t, 3*time.Second, time.Since(began))
	})
}

func TestReserveTimeoutHoldsInAnOutageAndDoesNotHideIt(t *testing.T) {
	bubble(t, nil, func(t *testing.T, s *fake) {
		s.net.OnDial = func(int, *memnet.Conn, *memnet.Conn) error { return errDown }
		c := s.consumer(t, func(o *Options) { o.Engine.MaxOutage = 10 * time.Second })
		defer end(t, c)
		for call := 1; call <= 4; call++ {
			began := time.Now()
			_, err := c.ReserveWithTimeout(bg, 3*time.Second)
			require.Equal(t, 3*time.Second, time.Since(began))
			require.ErrorIs(t, err, fdengine.ErrUnavailable)
			require.ErrorIs(t, err, errDown)
			if call < 4 {
				require.ErrorIs(t, err, ErrTimedOut)
			} else {
				require.NotErrorIs(t, err, ErrTimedOut)
			}
		}
	})
}

func TestReserveTimeoutIncludesQueueingTime(t *testing.T) {
	bubble(t, emptyTube, func(t *testing.T, s *fake) {
		c := s.consumer(t, nil)
		defer end(t, c)
		var wg sync.WaitGroup
		defer wg.Wait()
		wg.Go(func() { _, _ = c.ReserveWithTimeout(bg, time.Minute) })
		synctest.Wait()
		began := time.Now()
		_, err := c.ReserveWithTimeout(bg, 2*time.Second)
		require.ErrorIs(t, err, ErrTimedOut)
		require.Equal(t, 2*time.Second, time.Since(began))
	})
}

func TestPingsKeepAJobBehindABalancer(t *testing.T) {
	for _, ping := range []time.Duration{200 * time.Millisecond, time.Second, 2500 * time.Millisecond} {
		bubble(t, emptyTube, func(t *testing.T, s *fake) {
			c := s.consumer(t, s.behindBalancer(ping+100*time.Millisecond, ping))
			defer end(t, c)
			job, err := c.ReserveJob(bg, 7)
			require.NoError(t, err)
			time.Sleep(time.Minute)

			began := time.Now()
			_, err = c.ReserveWithTimeout(bg, 9*time.Second)
			require.ErrorIs(t, err, ErrTimedOut)
			require.Equal(t, 9*time.Second, time.Since(began))

			var wg sync.WaitGroup
			defer wg.Wait()
			defer c.Close()
			wg.Go(func() { _, _ = c.Reserve(bg) })
			time.Sleep(time.Minute)
			require.NoError(t, job.Delete(bg))
			require.Equal(t, 1, s.Conns())
			require.Zero(t, s.countRequests("touch"), "a ping must not extend the TTR")
		})
	}
}

// A reserve that polls must return at its timeout, and must find a job that arrived during its last
// pause between polls.
func TestPollingReserveEndsAtItsTimeout(t *testing.T) {
	var readyAt time.Time
	script := func(r request) string {
		if time.Now().Before(readyAt) {
			return emptyTube(r)
		}
		return oneJob(r)
	}
	bubble(t, script, func(t *testing.T, s *fake) {
		readyAt = time.Now().Add(1950 * time.Millisecond)
		c := s.consumer(t, func(o *Options) { o.Engine.PingEvery = 900 * time.Millisecond })
		defer end(t, c)
		for _, want := range []error{ErrTimedOut, nil} {
			began := time.Now()
			_, err := c.ReserveWithTimeout(bg, time.Second)
			require.ErrorIs(t, err, want)
			require.Equal(t, time.Second, time.Since(began))
		}
	})
}

func TestConsumerSendsNoPingsByDefault(t *testing.T) {
	bubble(t, oneJob, func(t *testing.T, s *fake) {
		c := s.consumer(t, nil)
		defer end(t, c)
		_, err := c.Reserve(bg)
		require.NoError(t, err)
		time.Sleep(time.Hour)
		require.Equal(t, []string{"reserve"}, s.lines(0))
	})
}

func TestStaleJobCannotActOnANewReservationOfItsConsumer(t *testing.T) {
	t.Parallel()
	srv := testserver.StartBeanstalkd(t)
	witness := testserver.AskTubes(t, srv.Addr())
	id, err := realClient(t, srv.Addr(), nil).Put(bg, &Put{TTR: time.Second})
	require.NoError(t, err)
	c := realConsumer(t, srv.Addr(), nil)
	stale, err := c.Reserve(bg)
	require.NoError(t, err)
	require.Eventually(t, func() bool { // the server may notice the expiry only at the holder's next command
		return c.Do(bg, ListTubeUsed()) == nil && strings.Contains(witness.Ask("stats-job %d", id), "state: ready")
	}, time.Minute, 20*time.Millisecond)
	current, err := c.Reserve(bg)
	require.NoError(t, err)
	for _, err := range []error{stale.Touch(bg), stale.Release(bg, 0, 0), stale.Bury(bg, 0), stale.Delete(bg)} {
		require.ErrorIs(t, err, ErrReservationLost)
		require.Equal(t, carry.NotSent, fdengine.FateOf(err))
	}

	require.NoError(t, current.Release(bg, 0, 0))
	byID, err := c.ReserveJob(bg, id)
	require.NoError(t, err)
	require.ErrorIs(t, current.Delete(bg), ErrReservationLost)
	require.NoError(t, byID.Delete(bg))
}

// Delete removes a job that no other worker holds, even after its reservation has ended.
func TestLateDeleteRemovesAnUnreservedJob(t *testing.T) {
	t.Parallel()
	srv := testserver.StartBeanstalkd(t)
	witness := testserver.AskTubes(t, srv.Addr())
	client := realClient(t, srv.Addr(), nil)
	c := realConsumer(t, srv.Addr(), nil)
	other := realConsumer(t, srv.Addr(), nil)
	reserve := func(ttr time.Duration) *Job {
		id, err := client.Put(bg, &Put{TTR: ttr})
		require.NoError(t, err)
		job, err := c.ReserveJob(bg, id)
		require.NoError(t, err)
		return job
	}
	released := reserve(time.Hour)
	buried := reserve(time.Hour)
	overrun := reserve(time.Second)
	require.NoError(t, released.Release(bg, 0, time.Hour))
	require.NoError(t, buried.Bury(bg, 0))
	require.Eventually(t, func() bool {
		return c.Do(bg, ListTubeUsed()) == nil && strings.Contains(witness.Ask("stats-job %d", overrun.ID), "state: ready")
	}, time.Minute, 20*time.Millisecond)
	current, err := other.ReserveJob(bg, buried.ID) // not overrun, which it would hold for only a second
	require.NoError(t, err)
	require.ErrorIs(t, buried.Delete(bg), ErrReservationLost, "another worker holds it")
	require.NoError(t, current.Bury(bg, 0))

	for _, job := range []*Job{released, buried, overrun} {
		for _, err := range []error{job.Touch(bg), job.Release(bg, 0, 0), job.Bury(bg, 0)} {
			require.ErrorIs(t, err, ErrReservationLost)
		}
		require.NoError(t, job.Delete(bg))
		require.Contains(t, witness.Ask("stats-job %d", job.ID), "NOT_FOUND")
	}
}

func TestSessionDoesNotRetainDiscardedJobs(t *testing.T) {
	s, cmd := new(session), newCmd("reserve")
	kept := s.track(cmd, nil, nil)
	for cmd.number = 1; cmd.number < 10_000; cmd.number++ {
		s.track(cmd, nil, nil)
		if cmd.number%1000 == 0 {
			runtime.GC()
		}
	}
	require.Less(t, len(s.latest), 5000)
	cmd.number = 0
	s.track(cmd, nil, nil)
	require.ErrorIs(t, kept.check(), errSuperseded)
}

func TestEveryCommandHasANameInMetrics(t *testing.T) {
	require.Equal(t, "put", fdengine.NameOf(new(Put)))
	for name := range table {
		require.Equal(t, name, fdengine.NameOf(newCmd(name)))
	}
}

func TestIdleCutsOfAReserveAreNoOutage(t *testing.T) {
	bubble(t, emptyTube, func(t *testing.T, s *fake) {
		c := s.consumer(t, s.behindBalancer(300*time.Millisecond, 0))
		defer end(t, c)
		ctx, cancel := context.WithTimeout(bg, time.Duration(tally.Count(2, 5))*time.Minute)
		defer cancel()
		_, err := c.Reserve(ctx)
		require.Error(t, ctx.Err(), "Reserve gave up: %v", err)
	})
}

func TestConsumerWithLongestDurations(t *testing.T) {
	t.Parallel()
	const longest = math.MaxInt64
	server := testserver.StartBeanstalkd(t)
	c, err := NewConsumer(Options{
		Addr: server.Addr(), DialTimeout: longest, KeepAlive: longest, UserTimeout: longest,
		Engine: fdengine.Options{ReadTimeout: longest, PingEvery: longest, MaxOutage: longest, BackoffMin: longest, BackoffMax: longest},
	})
	require.NoError(t, err)
	defer end(t, c)
	ctx, cancel := context.WithTimeout(bg, 20*time.Second)
	defer cancel()
	testserver.AskTubes(t, server.Addr()).Ask("put 0 1 60 3\r\njob") // delayed, so that the reserve waits
	job, err := c.Reserve(ctx)
	require.NoError(t, err)
	require.NoError(t, job.Delete(ctx))
}

func TestReserveReconnectsAfterAHalfClose(t *testing.T) {
	for _, ping := range []time.Duration{0, time.Hour} {
		server := testserver.StartBeanstalkd(t)
		witness := testserver.AskTubes(t, server.Addr())
		proxy := relay.Start(t, server.Addr(), relay.Options{})
		c := realConsumer(t, proxy.Addr(), func(o *Options) { o.Engine.PingEvery = ping })
		ctx, cancel := context.WithTimeout(bg, time.Minute)
		defer cancel()
		done := make(chan error, 1)
		go func() {
			_, err := c.Reserve(ctx)
			done <- err
		}()
		awaitReserves := func(n int) {
			for len(done) == 0 && witness.Stat("stats", "cmd-reserve")+witness.Stat("stats", "cmd-reserve-with-timeout") < n {
				time.Sleep(time.Millisecond)
			}
		}

		awaitReserves(1)
		proxy.Each(func(l *relay.Link) { l.HalfClose(relay.Requests) })
		awaitReserves(2)
		witness.Ask("put 0 0 60 1\r\nx")
		require.NoError(t, <-done)
		require.Equal(t, 1, witness.Stat("stats", "current-jobs-reserved"))
	}
}

func TestConstantHalfClosesAreAnOutage(t *testing.T) {
	bubble(t, replyTo("reserve", "TIMED_OUT\r\n", nil), func(t *testing.T, s *fake) {
		c := s.consumer(t, func(o *Options) { o.Engine.MaxOutage = 5 * time.Second })
		defer end(t, c)

		_, err := c.Reserve(bg)
		require.ErrorIs(t, err, fdengine.ErrUnavailable)
		require.NotErrorIs(t, err, ErrTimedOut)
		require.Less(t, s.Conns(), 100)
	})
}
