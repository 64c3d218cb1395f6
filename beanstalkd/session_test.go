package beanstalkd

import (
	"context"
	"errors"
	"fmt"
	"net"
	"runtime"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/carry"
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/faults/tally"
	"github.com/fdengine/fullduplex/internal/testrig/memnet"
	"github.com/fdengine/fullduplex/panics"
	"github.com/fdengine/fullduplex/pool"
)

// captureConns stores the two ends of each new connection in *client and *server.
func (s *fake) captureConns(client, server **memnet.Conn) {
	s.net.OnDial = func(_ int, c, srv *memnet.Conn) error {
		*client, *server = c, srv
		return nil
	}
}

func TestIdleConsumerDetectsConnectionLossImmediately(t *testing.T) {
	bubble(t, oneJob, func(t *testing.T, s *fake) {
		var client, server *memnet.Conn
		s.captureConns(&client, &server)
		c := s.consumer(t, nil)
		defer end(t, c)
		j, err := c.Reserve(bg)
		require.NoError(t, err)
		require.NoError(t, server.Close())
		start := time.Now()
		<-j.Lost()
		require.Zero(t, time.Since(start))
		err = j.Delete(bg)
		require.ErrorIs(t, err, ErrReservationLost)
		require.ErrorContains(t, err, "hands job 7 out again")
		require.Equal(t, carry.NotSent, fdengine.FateOf(err))
		_, err = c.Reserve(bg)
		require.NoError(t, err)
		require.Zero(t, time.Since(start), "an idle death is no reason to wait")
	})
}

func TestUnsolicitedDataClosesConsumerConnection(t *testing.T) {
	for _, surplus := range []string{"DELETED\r\n", "D"} {
		bubble(t, oneJob, func(t *testing.T, s *fake) {
			var client, server *memnet.Conn
			s.captureConns(&client, &server)
			c := s.consumer(t, nil)
			defer end(t, c)
			j, err := c.Reserve(bg)
			require.NoError(t, err)
			_, err = server.Write([]byte(surplus))
			require.NoError(t, err)
			<-j.Lost()
			err = j.Delete(bg)
			require.ErrorIs(t, err, ErrReservationLost)
			require.ErrorIs(t, err, errUnsolicited)
			require.Zero(t, s.countRequests("delete"))
		})
	}
}

// A command on a reserved job is never resent, so its error must report whether the server may have
// read it.
func TestJobCommandIsNotSentOnlyIfPartlyWritten(t *testing.T) {
	const touch = "touch 7\r\n"
	for cut := 1; cut <= len(touch); cut++ {
		for _, exact := range []bool{true, false} {
			bubble(t, func(r request) string {
				if strings.HasPrefix(r.Line, "touch") {
					return mute
				}
				return oneJob(r)
			}, func(t *testing.T, s *fake) {
				var client *memnet.Conn
				s.net.OnDial = func(_ int, c, _ *memnet.Conn) error {
					client = c
					client.SetExactWrite(exact)
					return nil
				}
				c := s.consumer(t, nil)
				defer end(t, c)
				j, err := c.Reserve(bg)
				require.NoError(t, err)
				client.Out().CutAfter(int64(cut), memnet.Cut{})
				err = j.Touch(bg)
				require.ErrorIs(t, err, ErrReservationLost)
				want := carry.MaybeExecuted
				if cut < len(touch) && exact {
					want = carry.NotSent
				}
				require.Equal(t, want, fdengine.FateOf(err), "cut at %d: %v", cut, err)
				require.Equal(t, 1, s.Conns())
			})
		}
	}
}

func TestCanceledReservesCauseNoBackoff(t *testing.T) {
	bubble(t, replyTo("reserve", mute, nil), func(t *testing.T, s *fake) {
		c := s.consumer(t, nil)
		defer end(t, c)
		for range 50 {
			start := time.Now()
			ctx, cancel := context.WithTimeout(bg, time.Millisecond)
			_, err := c.Reserve(ctx)
			cancel()
			require.ErrorIs(t, err, context.DeadlineExceeded)
			require.ErrorIs(t, err, fdengine.ErrMaybeExecuted, "it went out at once")
			require.Equal(t, time.Millisecond, time.Since(start))
		}
		require.Equal(t, 50, s.countRequests("reserve"))
	})
}

func TestOnlyReplayCommandsAreResentWithinBudget(t *testing.T) {
	bubble(t, func(r request) string {
		if strings.HasPrefix(r.Line, "peek") || strings.HasPrefix(r.Line, "kick") || strings.HasPrefix(r.Line, "delete") {
			return doDrop
		}
		return normal
	}, func(t *testing.T, s *fake) {
		c := s.consumer(t, nil)
		defer end(t, c)
		for want, budget := range map[int]int{4: 0, 3: 2, 1: -1} {
			cmd := Peek(uint64(want))
			cmd.Budget = budget
			err := c.Do(bg, cmd)
			require.ErrorIs(t, err, fdengine.ErrMaybeExecuted)
			require.Equal(t, want, s.countRequests(strings.TrimSpace(string(cmd.request))))
		}
		require.ErrorIs(t, c.Do(bg, Kick("", 1)), fdengine.ErrMaybeExecuted)
		require.ErrorIs(t, c.Do(bg, Delete(1)), fdengine.ErrMaybeExecuted)
		require.Equal(t, 1, s.countRequests("kick"))
		require.Equal(t, 1, s.countRequests("delete"))
		s.Script = nil
		require.ErrorIs(t, c.Do(bg, Peek(1)), ErrNotFound)
	})
}

// Only a Delete that was resent may take NOT_FOUND for its own work.
func TestConsumersResentDeleteMayFindNoJob(t *testing.T) {
	var dropped atomic.Bool
	bubble(t, func(r request) string {
		if !strings.HasPrefix(r.Line, "delete") {
			return normal
		}
		if dropped.Swap(true) {
			return "NOT_FOUND\r\n"
		}
		return doDrop
	}, func(t *testing.T, s *fake) {
		c := s.consumer(t, nil)
		defer end(t, c)
		cmd := Delete(1)
		cmd.Class = carry.Replay
		require.NoError(t, c.Do(bg, cmd))
		require.True(t, cmd.Replayed())

		require.ErrorIs(t, c.Do(bg, cmd), ErrNotFound)
		require.False(t, cmd.Replayed())
	})
}

func TestConsumerCallStaysInDoubtIfItsRedialFails(t *testing.T) {
	bubble(t, func(r request) string {
		if strings.HasPrefix(r.Line, "delete") {
			return doDrop
		}
		return normal
	}, func(t *testing.T, s *fake) {
		var dialed atomic.Bool
		s.net.OnDial = func(int, *memnet.Conn, *memnet.Conn) error {
			if dialed.Swap(true) {
				return errDown
			}
			return nil
		}
		c := s.consumer(t, nil)
		defer end(t, c)
		cmd := Delete(1)
		cmd.Class = carry.Replay

		err := c.Do(bg, cmd)
		require.ErrorIs(t, err, errDown)
		require.Equal(t, carry.MaybeExecuted, fdengine.FateOf(err))
	})
}

var errDown = errors.New("down")

func TestConsumerCallFailsAfterMaxOutage(t *testing.T) {
	bubble(t, nil, func(t *testing.T, s *fake) {
		var fault atomic.Pointer[error] // atomic, because a dial can outlive the call that started it
		fault.Store(&errDown)
		s.net.OnDial = func(int, *memnet.Conn, *memnet.Conn) error { return *fault.Load() }
		c := s.consumer(t, func(o *Options) { o.Engine.MaxOutage = 10 * time.Second })
		defer end(t, c)
		start := time.Now()
		_, err := c.Reserve(bg)
		require.ErrorIs(t, err, fdengine.ErrUnavailable)
		require.ErrorIs(t, err, errDown)
		require.Equal(t, carry.NotSent, fdengine.FateOf(err))
		require.InDelta(t, 10.5, time.Since(start).Seconds(), 0.5)

		ctx, cancel := context.WithTimeout(bg, 3*time.Second)
		defer cancel()
		_, err = c.Reserve(ctx)
		for _, want := range []error{fdengine.ErrUnavailable, errDown, context.DeadlineExceeded} {
			require.ErrorIs(t, err, want)
		}
		fault.Store(new(pool.Permanent(errDown)))
		start = time.Now()
		_, err = c.Reserve(bg)
		require.ErrorIs(t, err, errDown)
		require.Less(t, time.Since(start), 3*time.Second, "it will not heal")
	})
}

// hookedConn is a connection that calls a hook before each Read, Write and Close, to inject faults.
type hookedConn struct {
	*memnet.Conn
	read, write, close func()
}

func (r *hookedConn) Read(b []byte) (int, error)  { r.read(); return r.Conn.Read(b) }
func (r *hookedConn) Write(b []byte) (int, error) { r.write(); return r.Conn.Write(b) }
func (r *hookedConn) Close() error                { r.close(); return r.Conn.Close() }

func TestConnectionIsReplacedAfterPanicOrGoexit(t *testing.T) {
	for name, fault := range map[string]func(){"panic": func() { panic("odd") }, "Goexit": runtime.Goexit} {
		for _, where := range []string{"read", "write"} {
			t.Run(name+" in "+where, func(t *testing.T) {
				bubble(t, oneJob, func(t *testing.T, s *fake) {
					var armed atomic.Bool
					hook := func(here string) func() {
						return func() {
							if here == where && armed.Swap(false) {
								fault()
							}
						}
					}
					c := s.consumer(t, func(o *Options) {
						o.DialFunc = func(ctx context.Context, network, addr string) (net.Conn, error) {
							nc, err := s.net.Dial(ctx, network, addr)
							if err != nil {
								return nil, err
							}
							return &hookedConn{nc.(*memnet.Conn), hook("read"), hook("write"), func() {}}, nil
						}
					})
					defer end(t, c)
					j, err := c.Reserve(bg)
					require.NoError(t, err)
					synctest.Wait() // wait until the reader is blocked in Read
					armed.Store(true)
					told := make(chan error, 1)
					go func() {
						defer close(told)
						told <- j.Touch(bg)
					}()
					<-j.Lost()
					err, returned := <-told
					if name == "panic" && where == "write" {
						require.True(t, returned)
						_, ok := errors.AsType[*panics.Error](err)
						require.True(t, ok, "%v", err)
						require.ErrorIs(t, err, fdengine.ErrMaybeExecuted, "nobody knows")
					}
					require.NotEqual(t, name == "Goexit" && where == "write", returned, "it was the caller's goroutine")
					_, err = c.Reserve(bg)
					require.NoError(t, err)
				})
			})
		}
	}
}

func TestCloseFailsCallsAndFinishesDespiteStuckConnection(t *testing.T) {
	bubble(t, replyTo("reserve", mute, nil), func(t *testing.T, s *fake) {
		stuck := make(chan struct{})
		c := s.consumer(t, func(o *Options) {
			o.DialFunc = func(ctx context.Context, network, addr string) (net.Conn, error) {
				nc, err := s.net.Dial(ctx, network, addr)
				return &hookedConn{nc.(*memnet.Conn), func() {}, func() {}, func() { <-stuck }}, err
			}
		})
		told := make(chan error, 2)
		for range 2 { // the second Reserve queues behind the first
			go func() {
				_, err := c.Reserve(bg)
				told <- err
			}()
		}
		synctest.Wait()
		start := time.Now()
		require.NoError(t, c.Close())
		fates := map[carry.Fate]int{}
		for range 2 {
			err := <-told
			require.ErrorIs(t, err, fdengine.ErrClosed)
			fates[fdengine.FateOf(err)]++
		}
		require.Equal(t, map[carry.Fate]int{carry.MaybeExecuted: 1, carry.NotSent: 1}, fates)
		require.Zero(t, time.Since(start))
		<-c.Done()
		require.Equal(t, closeWait, time.Since(start))
		close(stuck)
		require.NoError(t, c.Close(), "again")
	})
}

func TestReserveReadsLargeJobInPieces(t *testing.T) {
	body := replyLikeBody(1 << 20)
	bubble(t, replyTo("reserve", fmt.Sprintf("RESERVED 7 %d\r\n%s\r\n", len(body), body), nil), func(t *testing.T, s *fake) {
		s.net.Pipe = memnet.Options{ToClient: 1000}
		c := s.consumer(t, nil)
		defer end(t, c)
		for range 2 {
			j, err := c.Reserve(bg)
			require.NoError(t, err)
			require.True(t, body == string(j.Body))
			require.NoError(t, j.Delete(bg))
		}
		require.Equal(t, 1, s.Conns())
	})
}

// The reply arrives just as ctx expires. Either the caller gets the job with its reservation, or
// the connection is closed and the server releases the job.
func TestJobRacingWithCancelIsReturnedOrReleased(t *testing.T) {
	taken, left := 0, 0
	for range tally.Count(60, 200) {
		bubble(t, func(r request) string {
			if r.Line == "reserve" {
				time.Sleep(time.Second)
			}
			return oneJob(r)
		}, func(t *testing.T, s *fake) {
			c := s.consumer(t, nil)
			defer end(t, c)
			require.NoError(t, c.Do(bg, ListTubeUsed())) // dial first, so that ctx covers only the reserve
			ctx, cancel := context.WithTimeout(bg, time.Second)
			defer cancel()
			j, err := c.Reserve(ctx)
			synctest.Wait()
			if err == nil {
				taken++
				require.NoError(t, j.Delete(bg))
				return
			}
			left++
			require.ErrorIs(t, err, context.DeadlineExceeded)
			require.Zero(t, s.net.Open())
		})
	}
	t.Logf("%d had it, %d left it", taken, left)
}

func TestMaxOutageBoundsEveryReserve(t *testing.T) {
	bubble(t, nil, func(t *testing.T, s *fake) {
		s.net.OnDial = func(int, *memnet.Conn, *memnet.Conn) error { return errDown }
		c := s.consumer(t, func(o *Options) { o.Engine.MaxOutage = 100 * time.Millisecond })
		defer end(t, c)
		for range 10 {
			start := time.Now()
			_, err := c.Reserve(bg)
			require.ErrorIs(t, err, fdengine.ErrUnavailable)
			require.ErrorIs(t, err, errDown)
			require.LessOrEqual(t, time.Since(start), 100*time.Millisecond)
		}
	})
}

// slowWrite is a connection on which the Write of a reserve returns one second after the bytes were
// sent.
type slowWrite struct{ net.Conn }

func (c slowWrite) Write(b []byte) (int, error) {
	if strings.HasPrefix(string(b), "reserve") {
		defer time.Sleep(time.Second)
	}
	return c.Conn.Write(b)
}

// If ctx expires during the Write, the connection is cut and the server releases the job to other
// consumers. Reserve must not return that job.
func TestReserveReturnsNoJobFromAConnectionThatItCut(t *testing.T) {
	bubble(t, oneJob, func(t *testing.T, s *fake) {
		c := s.consumer(t, func(o *Options) {
			o.DialFunc = func(ctx context.Context, network, addr string) (net.Conn, error) {
				conn, err := s.net.Dial(ctx, network, addr)
				return slowWrite{conn}, err
			}
		})
		defer end(t, c)
		ctx, cancel := context.WithTimeout(bg, time.Second/2)
		defer cancel()
		_, err := c.Reserve(ctx)
		require.ErrorIs(t, err, context.DeadlineExceeded)
		j, err := c.Reserve(bg)
		require.NoError(t, err)
		require.NoError(t, j.Delete(bg))
	})
}
