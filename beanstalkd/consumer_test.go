package beanstalkd

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/carry"
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/faults/tally"
)

// consumer makes a Consumer of the fake server.
func (s *fake) consumer(t *testing.T, change func(o *Options), tubes ...string) *Consumer {
	o := s.options()
	if change != nil {
		change(&o)
	}
	c, err := NewConsumer(o, tubes...)
	require.NoError(t, err)
	return c
}

// all returns the request lines that connection n sent, including its handshake.
func (s *fake) all(n int) (out []string) {
	for _, r := range s.Log() {
		if r.Conn == n {
			out = append(out, r.Line)
		}
	}
	return out
}

// countRequests counts the requests on all connections that begin with verb.
func (s *fake) countRequests(verb string) (n int) {
	for _, r := range s.Log() {
		if strings.HasPrefix(r.Line, verb) {
			n++
		}
	}
	return n
}

// oneJob answers every reserve with job 7.
func oneJob(r request) string {
	if strings.HasPrefix(r.Line, "reserve") {
		return "RESERVED 7 3\r\nabc\r\n"
	}
	return normal
}

func TestJobCommandsUseReservingConnection(t *testing.T) {
	bubble(t, func(r request) string {
		switch r.Line {
		case "release 7 9 2":
			return "RELEASED\r\n"
		case "bury 7 3":
			return "BURIED\r\n"
		}
		return oneJob(r)
	}, func(t *testing.T, s *fake) {
		c := s.consumer(t, nil)
		for range 2 {
			j, err := c.Reserve(bg)
			require.NoError(t, err)
			require.Equal(t, "abc", string(j.Body))
			require.EqualValues(t, 7, j.ID)
			require.NoError(t, j.Touch(bg))
			require.NoError(t, j.Release(bg, 9, 1500*time.Millisecond))
			require.NoError(t, j.Bury(bg, 3))
			require.NoError(t, j.Delete(bg))
		}
		_, err := c.ReserveWithTimeout(bg, 1100*time.Millisecond)
		require.NoError(t, err)
		j, err := c.ReserveJob(bg, 7)
		require.NoError(t, err)
		round := []string{"reserve", "touch 7", "release 7 9 2", "bury 7 3", "delete 7"}
		require.Equal(t, append(append(round, round...), "reserve-with-timeout 2", "reserve-job 7"), s.lines(0))
		require.Equal(t, 1, s.Conns())
		select {
		case <-j.Lost():
			t.Fatal("lost too early")
		default:
		}
		require.NoError(t, c.Close())
		<-j.Lost()
		require.ErrorIs(t, j.Delete(bg), ErrReservationLost)
		_, err = c.Reserve(bg)
		require.ErrorIs(t, err, fdengine.ErrClosed)
		<-c.Done()
	})
}

func TestConsumerMapsRefusalsToDistinctErrors(t *testing.T) {
	next := ""
	bubble(t, func(r request) string {
		if r.Line == "use default" || r.Line == "list-tube-used" || strings.HasPrefix(r.Line, "watch") || next == "" {
			return oneJob(r)
		}
		return next
	}, func(t *testing.T, s *fake) {
		c := s.consumer(t, nil)
		defer end(t, c)
		j, err := c.Reserve(bg)
		require.NoError(t, err)
		for reply, want := range map[string]error{"TIMED_OUT": ErrTimedOut, "DEADLINE_SOON": ErrDeadlineSoon} {
			next = reply + "\r\n"
			_, err := c.ReserveWithTimeout(bg, 0)
			require.ErrorIs(t, err, want)
			require.Equal(t, carry.Answered, fdengine.FateOf(err))
		}
		next = "NOT_FOUND\r\n"
		_, err = c.ReserveJob(bg, 1)
		require.ErrorIs(t, err, ErrNotFound)
		next = "NOT_IGNORED\r\n"
		_, err = c.Ignore(bg, "default")
		require.ErrorIs(t, err, ErrNotIgnored)
		require.Equal(t, []string{"default"}, c.Watched())
		next = "BURIED\r\n"
		require.ErrorIs(t, j.Release(bg, 1, 0), ErrBuried)
		// NOT_FOUND means that the job's TTR has expired.
		next = "NOT_FOUND\r\n"
		err = j.Delete(bg)
		require.ErrorIs(t, err, ErrReservationLost)
		require.ErrorIs(t, err, ErrNotFound)
		require.Equal(t, carry.Answered, fdengine.FateOf(err))
		require.Error(t, j.Release(bg, 1, -1))
		_, err = c.ReserveWithTimeout(bg, -1)
		require.Error(t, err)
		_, err = c.Watch(bg, "a b")
		require.Error(t, err)
		require.Equal(t, 1, s.Conns())
	})
}

func TestWatchedTubesAreRestoredOnReconnect(t *testing.T) {
	bubble(t, func(r request) string {
		if r.Line == "reserve" && r.Conn < 2 {
			return drop
		}
		return oneJob(r)
	}, func(t *testing.T, s *fake) {
		c := s.consumer(t, func(o *Options) { o.Tube = "mine" })
		defer end(t, c)
		n, err := c.Watch(bg, "a")
		require.NoError(t, err)
		require.Equal(t, 2, n)
		n, err = c.Ignore(bg, "default")
		require.NoError(t, err)
		require.Equal(t, 1, n)
		_, err = c.Watch(bg, "b")
		require.NoError(t, err)
		_, err = c.Reserve(bg)
		require.NoError(t, err, "went on over two lost connections")
		require.Equal(t, []string{"use mine", "watch default", "list-tube-used", "watch a", "ignore default", "watch b", "reserve"}, s.all(0))
		for n := 1; n <= 2; n++ {
			require.Equal(t, []string{"use mine", "watch a", "watch b", "ignore default", "list-tube-used", "reserve"}, s.all(n))
		}
		require.Equal(t, []string{"a", "b"}, c.Watched())
	})
}

// A slow dial goes on beside a second one. If both connect at once, one can remain as a spare, with
// the tubes of that time.
func TestSpareConnectionDoesNotRestoreAnIgnoredTube(t *testing.T) {
	var reservedOn atomic.Int64
	bubble(t, func(r request) string {
		if r.Line == "reserve" {
			reservedOn.Store(int64(r.Conn))
			if r.Conn == 0 {
				return drop
			}
		}
		return oneJob(r)
	}, func(t *testing.T, s *fake) {
		c := s.consumer(t, nil)
		defer end(t, c)
		_, err := c.Watch(bg, "a")
		require.NoError(t, err)
		spare, err := c.pool.Lease(bg)
		require.NoError(t, err)
		c.pool.Put(spare)
		time.Sleep(time.Millisecond)

		_, err = c.Ignore(bg, "default")
		require.NoError(t, err)
		_, err = c.Reserve(bg)
		require.NoError(t, err)
		require.Subset(t, s.all(int(reservedOn.Load())), []string{"watch a", "ignore default"})
	})
}

func TestReservationIsLostWithItsConnection(t *testing.T) {
	bubble(t, replyTo("touch 7", drop, oneJob), func(t *testing.T, s *fake) {
		c := s.consumer(t, nil)
		defer end(t, c)
		j, err := c.Reserve(bg)
		require.NoError(t, err)
		err = j.Touch(bg)
		require.ErrorIs(t, err, ErrReservationLost, "it was under way")
		require.ErrorIs(t, err, fdengine.ErrMaybeExecuted)
		<-j.Lost()
		err = j.Delete(bg)
		require.ErrorIs(t, err, ErrReservationLost)
		require.Equal(t, carry.NotSent, fdengine.FateOf(err))
		require.Equal(t, 1, s.Conns(), "not even dialed")
		again, err := c.Reserve(bg)
		require.NoError(t, err)
		require.ErrorIs(t, j.Delete(bg), ErrReservationLost, "although the id is reserved again")
		require.NoError(t, again.Delete(bg))
		require.Equal(t, 1, s.countRequests("delete"))
		require.Equal(t, 1, s.countRequests("touch"))
	})
}

func TestReplyDeadlineIsCommandWaitPlusReadTimeout(t *testing.T) {
	bubble(t, func(r request) string {
		if r.Conn == 0 && (strings.HasPrefix(r.Line, "reserve") || r.Line == "delete 7") {
			return mute
		}
		return oneJob(r)
	}, func(t *testing.T, s *fake) {
		c := s.consumer(t, func(o *Options) { o.Engine.ReadTimeout = 3 * time.Second })
		defer end(t, c)
		start := time.Now()
		j, err := c.ReserveWithTimeout(bg, 20*time.Second)
		require.NoError(t, err, "on the next connection")
		require.Equal(t, 2, s.Conns())
		took := time.Since(start)
		require.GreaterOrEqual(t, took, 23*time.Second)
		require.Less(t, took, 24*time.Second)
		require.NoError(t, j.Delete(bg))
	})
	bubble(t, replyTo("delete 7", mute, oneJob), func(t *testing.T, s *fake) {
		c := s.consumer(t, nil)
		defer end(t, c)
		j, err := c.Reserve(bg)
		require.NoError(t, err)
		start := time.Now()
		err = j.Delete(bg)
		require.ErrorIs(t, err, ErrReservationLost)
		require.ErrorIs(t, err, fdengine.ErrMaybeExecuted)
		require.ErrorIs(t, err, errLate)
		require.Equal(t, 5*time.Second, time.Since(start))
		require.Equal(t, 1, s.countRequests("delete"))
	})
}

func TestReadTimeoutExcludesUntimedReserveAndDial(t *testing.T) {
	bubble(t, nil, func(t *testing.T, s *fake) {
		answer := make(chan struct{})
		s.Script = func(r request) string {
			if r.Line == "reserve" {
				<-answer
			}
			return oneJob(r)
		}
		c := s.consumer(t, nil)
		defer end(t, c)
		go func() {
			time.Sleep(10 * time.Minute)
			close(answer)
		}()
		start := time.Now()
		_, err := c.Reserve(bg)
		require.NoError(t, err)
		require.Equal(t, 10*time.Minute, time.Since(start))
		require.Equal(t, 1, s.Conns())
	})
	bubble(t, func(r request) string {
		if r.Line == "use default" && r.Conn == 0 {
			return mute // leave the handshake unanswered, so that the first dial times out
		}
		return oneJob(r)
	}, func(t *testing.T, s *fake) {
		c := s.consumer(t, func(o *Options) { o.Engine.ReadTimeout = time.Second })
		defer end(t, c)
		_, err := c.ReserveJob(bg, 7)
		require.NoError(t, err)
		require.Equal(t, 2, s.Conns())
	})
}

func TestCanceledReserveCutsConnectionAndLosesReservations(t *testing.T) {
	bubble(t, replyTo("reserve-with-timeout 60", mute, oneJob), func(t *testing.T, s *fake) {
		c := s.consumer(t, nil)
		defer end(t, c)
		j, err := c.Reserve(bg)
		require.NoError(t, err)

		ctx, cancel := context.WithCancel(bg)
		cancel()
		_, err = c.Reserve(ctx)
		require.ErrorIs(t, err, context.Canceled)
		require.Equal(t, carry.NotSent, fdengine.FateOf(err))
		require.NoError(t, j.Touch(bg), "nothing was sent, so nothing was cut")

		ctx, cancel = context.WithTimeout(bg, time.Second)
		defer cancel()
		_, err = c.ReserveWithTimeout(ctx, time.Minute)
		require.ErrorIs(t, err, context.DeadlineExceeded)
		<-j.Lost()
		synctest.Wait()
		require.Zero(t, s.net.Open(), "the server sees it too")
		require.ErrorIs(t, j.Delete(bg), ErrReservationLost)
		_, err = c.Reserve(bg)
		require.NoError(t, err)
		require.Equal(t, 2, s.Conns())
	})
}

func TestConsumerRunsOneCommandAtATime(t *testing.T) {
	bubble(t, replyTo("reserve-with-timeout 60", mute, oneJob), func(t *testing.T, s *fake) {
		c := s.consumer(t, nil)
		defer end(t, c)
		j, err := c.Reserve(bg)
		require.NoError(t, err)
		ctx, cancel := context.WithCancel(bg)
		var wg sync.WaitGroup
		wg.Go(func() {
			_, err := c.ReserveWithTimeout(ctx, time.Minute)
			require.ErrorIs(t, err, context.Canceled)
		})
		synctest.Wait()
		short, stop := context.WithTimeout(bg, time.Second)
		defer stop()
		err = j.Touch(short)
		require.ErrorIs(t, err, context.DeadlineExceeded)
		require.Equal(t, carry.NotSent, fdengine.FateOf(err))
		require.Zero(t, s.countRequests("touch"))
		cancel()
		wg.Wait()
	})
}

func TestConsumerAcceptsClientCommands(t *testing.T) {
	bubble(t, nil, func(t *testing.T, s *fake) {
		c := s.consumer(t, nil)
		defer end(t, c)
		require.NoError(t, c.Do(bg, Kick("", 3)))
		require.NoError(t, c.Do(bg, Delete(5)))
		require.ErrorIs(t, c.Do(bg, Peek(5)), ErrNotFound)
		require.ErrorIs(t, c.Do(bg, PeekReady("other")), ErrOtherTube)
		require.Equal(t, []string{"kick 3", "delete 5", "peek 5"}, s.lines(0))
	})
}

// Connections are dropped at random while several goroutines work on jobs. The server records which
// connection reserved each job, and checks that every touch and delete arrives on that connection.
func TestNoCommandForAJobEverReachesAnotherConnection(t *testing.T) {
	for seed := range uint64(tally.Count(2, 20)) {
		var mu sync.Mutex
		rng := rand.New(rand.NewPCG(seed, 1))
		reservedOn := map[string]int{}
		var wrong []string
		next := 0
		bubble(t, func(r request) string {
			mu.Lock()
			defer mu.Unlock()
			verb, id, _ := strings.Cut(r.Line, " ")
			switch {
			case verb == "use" || verb == "watch" || verb == "list-tube-used":
				return normal
			case (verb == "delete" || verb == "touch") && reservedOn[id] != r.Conn:
				wrong = append(wrong, fmt.Sprintf("%s on %d, reserved on %d", r.Line, r.Conn, reservedOn[id]))
			case rng.IntN(4) == 0:
				return []string{drop, doDrop}[rng.IntN(2)]
			case verb == "reserve":
				next++
				reservedOn[fmt.Sprint(next)] = r.Conn
				return fmt.Sprintf("RESERVED %d 1\r\nx\r\n", next)
			}
			return normal
		}, func(t *testing.T, s *fake) {
			c := s.consumer(t, nil)
			defer end(t, c)
			var wg sync.WaitGroup
			for range 4 {
				wg.Go(func() {
					for range 50 {
						j, err := c.Reserve(bg)
						require.NoError(t, err)
						for _, f := range []func(context.Context) error{j.Touch, j.Delete} {
							if err := f(bg); err != nil {
								require.ErrorIs(t, err, ErrReservationLost)
								var ce *fdengine.CallError
								require.True(t, fdengine.FateOf(err) == carry.NotSent || errors.As(err, &ce))
							}
						}
					}
				})
			}
			wg.Wait()
		})
		require.Empty(t, wrong)
		require.NotZero(t, next)
	}
}
