package fdengine_test

import (
	"net"
	"os"
	"runtime"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/carry"
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/memnet"
	"github.com/fdengine/fullduplex/internal/testrig/scripted"
	"github.com/fdengine/fullduplex/pool"
)

// watchedConn counts how often its socket is inspected.
type watchedConn struct {
	*memnet.Pausable
	looks  atomic.Int32
	onLook func() // may be nil
}

func (c *watchedConn) SyscallConn() (syscall.RawConn, error) {
	c.looks.Add(1)
	if c.onLook != nil {
		c.onLook()
	}
	return c.Pausable.SyscallConn()
}

// pausable runs f with a connected rig and its first connection.
func pausable(t *testing.T, s script, f func(t *testing.T, r *rig, c *watchedConn)) {
	if runtime.GOOS == "windows" {
		t.Skip("sockets cannot be inspected")
	}
	var first atomic.Pointer[watchedConn]
	wrap := func(nc net.Conn) net.Conn {
		c := &watchedConn{Pausable: &memnet.Pausable{Conn: nc.(*memnet.Conn)}}
		first.CompareAndSwap(nil, c)
		return c
	}
	bubble(t, setup{Server: s.options(), Engine: fdengine.Options{ReadTimeout: second}, Wrap: wrap}, func(t *testing.T, r *rig) {
		require.NoError(t, r.Ping(bg))
		synctest.Wait()
		f(t, r, first.Load())
	})
}

// A command is not written to a connection whose close is waiting in the socket.
func TestWriteAfterPauseAvoidsClosedConn(t *testing.T) {
	for name, last := range map[string][]byte{"close": nil, "push": scripted.PushFrame("bye"), "error": []byte("-ERR idle\r\n")} {
		for _, size := range []int{1, 1 << 20} {
			t.Run(name+"/"+itoa(size), func(t *testing.T) {
				pausable(t, nil, func(t *testing.T, r *rig, c *watchedConn) {
					c.Pause(2100 * time.Millisecond)
					_, err := r.server.Conn(0).NetConn().Write(last)
					require.NoError(t, err)
					require.NoError(t, r.server.Conn(0).NetConn().(*memnet.Conn).CloseWrite()) // like a socket, it accepts a write
					pass(2 * second)
					writes, cmd := c.Out().Writes(), scripted.Echo("n")
					cmd.Args = []string{strings.Repeat("x", size)}
					require.NoError(t, r.Do(bg, cmd))
					require.Equal(t, writes, c.Out().Writes())
					require.Equal(t, []string{"n"}, r.server.ConnTokens(1))
				})
			})
		}
	}
}

func TestBusyConnIsNotInspected(t *testing.T) {
	pausable(t, nil, func(t *testing.T, r *rig, c *watchedConn) {
		for range 100 {
			require.NoError(t, r.Ping(bg))
			pass(5 * time.Millisecond)
		}
		require.Zero(t, c.looks.Load())
		pass(second)
		require.Zero(t, took(func() { require.NoError(t, r.Ping(bg)) }))
		require.EqualValues(t, 1, c.looks.Load())
	})
}

// On a slow link replies wait in the socket all the time, and the writer must not wait for the reader.
func TestConnWithCommandsInFlightIsInspectedAfterALongerGap(t *testing.T) {
	pausable(t, script{"slow": always(scripted.Delay(second * 9 / 10))}, func(t *testing.T, r *rig, c *watchedConn) {
		submitAll(t, r, &outcomes{}, scripted.Echo("slow"))
		pass(40 * time.Millisecond)
		submitAll(t, r, &outcomes{}, scripted.Echo("soon"))
		pass(second / 2)
		require.Zero(t, c.looks.Load())
		require.NoError(t, r.Ping(bg))
		require.EqualValues(t, 1, c.looks.Load())
	})
}

func TestReplyThatArrivedInPauseIsDelivered(t *testing.T) {
	pausable(t, script{"n": always(scripted.Delay(second / 2))}, func(t *testing.T, r *rig, c *watchedConn) {
		for range 2 {
			c.Pause(1300 * time.Millisecond)
			require.NoError(t, r.Do(bg, scripted.Echo("n")))
			pass(second)
		}
		require.Zero(t, r.Stats().Cuts)
	})
}

// A timeout that is noticed late points to a pause, so the reply gets up to 250 ms more.
func TestLimitOfTheGraceAfterAPause(t *testing.T) {
	for delay, want := range map[time.Duration]error{1240 * ms: nil, 1260 * ms: os.ErrDeadlineExceeded} {
		pausable(t, script{"n": always(scripted.Delay(delay))}, func(t *testing.T, r *rig, _ *watchedConn) {
			outcome := r.later(bg, scripted.Echo("n"))
			pass(second / 2)
			r.ShiftClock(time.Minute)
			require.ErrorIs(t, <-outcome, want)
		})
	}
}

// A reader that runs but never empties the socket delays a write only briefly.
func TestSteadyPushesHardlyDelayAWrite(t *testing.T) {
	pausable(t, nil, func(t *testing.T, r *rig, c *watchedConn) {
		pass(second)
		c.onLook = func() {
			c.Pause(time.Microsecond)
			_, _ = r.server.Conn(0).NetConn().Write(scripted.PushFrame("news"))
		}
		require.Less(t, took(func() { require.NoError(t, r.Ping(bg)) }), 50*ms)
	})
}

// The check of one timeout may outlast its reply, and must then not confirm the next timeout.
func TestCheckConfirmsOnlyItsOwnTimeout(t *testing.T) {
	pausable(t, nil, func(t *testing.T, r *rig, c *watchedConn) {
		c.onLook = func() {
			if c.looks.Load() == 1 {
				time.Sleep(1400 * ms)
				runtime.Goexit() // ends the first check while the second is running
			}
		}
		for range 2 {
			c.Pause(1300 * ms)
			require.NoError(t, r.Do(bg, scripted.Echo("n")))
			synctest.Wait()
		}
		require.Zero(t, r.Stats().Cuts)
	})
}

// Data in the socket delays a timeout only for a while, even if it is never read.
func TestCatchUpIsBounded(t *testing.T) {
	pausable(t, nil, func(t *testing.T, r *rig, c *watchedConn) {
		c.Pause(time.Minute)
		submitAll(t, r, &outcomes{}, scripted.Echo("n"))
		pass(2100 * time.Millisecond)
		require.True(t, c.Closed())
	})
}

// exchangeLine runs Exchange with a ReadTimeout of one second, while serve writes the reply.
func exchangeLine(c *memnet.Pausable, server *memnet.Conn, serve func()) error {
	done := make(chan struct{})
	go func() { defer close(done); serve() }()
	defer func() { _, _ = c.Close(), server.Close(); <-done }()
	_, err := fdengine.Exchange(bg, pool.NewConn(c, c, time.Now()), &lineCmd{request: "get\n"}, fdengine.ExchangeOptions{Protocol: lineFrames{}, ReadTimeout: second})
	return err
}

func TestExchangeReadsReplyThatArrivedInPause(t *testing.T) {
	for reply, want := range map[string]error{"ok\n": nil, ">push\n": os.ErrDeadlineExceeded} {
		synctest.Test(t, func(t *testing.T) {
			client, server := memnet.Pipe(memnet.Options{})
			c := &memnet.Pausable{Conn: client}
			c.Pause(time.Minute)
			require.ErrorIs(t, exchangeLine(c, server, func() { _, _ = server.Write([]byte(reply)) }), want)
		})
	}
}

// slowFrames are frames that arrive in ten pieces, 900 ms apart, with a ReadTimeout of one second.
var slowFrames = map[string]struct {
	piece    int
	push     bool
	progress bool
}{
	"steady reply": {16 << 10, false, true},
	"trickle":      {15 << 10, false, false},
	"steady push":  {64 << 10, true, false},
}

// writeSlowly writes head and the pieces of a slow frame, and then tail.
func writeSlowly(c net.Conn, head string, piece int, tail string) {
	_, err := c.Write([]byte(head))
	for i := 0; i < 10 && err == nil; i++ {
		time.Sleep(900 * time.Millisecond)
		_, err = c.Write([]byte(strings.Repeat("x", piece)))
	}
	_, _ = c.Write([]byte(tail))
}

func TestProgressOfReplyExtendsReadTimeout(t *testing.T) {
	for name, tc := range slowFrames {
		t.Run(name, func(t *testing.T) {
			s := script{"big": always(scripted.Action{NoReply: true})}
			bubble(t, setup{Server: s.options(), Engine: fdengine.Options{ReadTimeout: second}}, func(t *testing.T, r *rig) {
				head := "$" + itoa(10*tc.piece) + "\r\n"
				if tc.push {
					head = ">1\r\n" + head
				}
				for range 2 { // the bytes of the first reply must not count against the second
					o, big := &outcomes{}, scripted.Echo("big")
					submitAll(t, r, o, big)
					synctest.Wait()
					d := took(func() { writeSlowly(r.server.Conn(r.server.Conns()-1).NetConn(), head, tc.piece, "\r\n") })
					synctest.Wait()
					if tc.progress {
						require.NoError(t, settledOf(t, o, big))
						require.Len(t, big.Reply, 10*tc.piece)
					} else {
						failed(t, o, big, carry.MaybeExecuted, os.ErrDeadlineExceeded)
						require.Less(t, d, 2*second)
					}
				}
			})
		})
	}
}

func TestProgressOfReplyExtendsExchange(t *testing.T) {
	for name, tc := range slowFrames {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				client, server := memnet.Pipe(memnet.Options{})
				head := map[bool]string{true: ">", false: "+"}[tc.push]
				err := exchangeLine(&memnet.Pausable{Conn: client}, server, func() { writeSlowly(server, head, tc.piece, "\nok\n") })
				if tc.progress {
					require.NoError(t, err)
				} else {
					require.ErrorIs(t, err, os.ErrDeadlineExceeded)
				}
			})
		})
	}
}

// A write that has checked the socket, and then waits for a busy reader, does not check it again.
func TestBusyReaderDoesNotRestartTheCheck(t *testing.T) {
	if runtime.GOOS == "windows" {
		t.Skip("sockets cannot be inspected")
	}
	conn := new(watchedConn)
	o := setup{Wrap: func(nc net.Conn) net.Conn {
		conn.Pausable = &memnet.Pausable{Conn: nc.(*memnet.Conn)}
		return conn
	}}
	o.Engine.OnPush = func([]byte) { time.Sleep(20 * time.Millisecond) }
	bubble(t, o, func(t *testing.T, r *rig) {
		require.NoError(t, r.Ping(bg))
		pass(20 * time.Millisecond)
		conn.looks.Store(0)
		conn.onLook = func() {
			if conn.looks.Load() < 50 {
				r.server.Conn(0).Push([]byte(">1\r\n+p\r\n"))
				time.Sleep(time.Microsecond) // the reader takes the push
			}
		}
		require.NoError(t, r.Do(bg, scripted.Echo("a")))
		require.EqualValues(t, 1, conn.looks.Load())
	})
}

// A check of the socket for a command that is then canceled does not count for the next command.
func TestCheckForACanceledCommandIsRepeated(t *testing.T) {
	pausable(t, nil, func(t *testing.T, r *rig, c *watchedConn) {
		pass(second)
		withdrawn := scripted.Echo("withdrawn")
		c.onLook = func() { r.Withdraw(withdrawn) }
		submitAll(t, r, &outcomes{}, withdrawn)
		synctest.Wait()

		c.Pause(100 * ms)
		require.NoError(t, r.server.Conn(0).NetConn().(*memnet.Conn).CloseWrite())
		pass(50 * ms)
		require.NoError(t, r.Do(bg, scripted.Echo("n")))
	})
}

// After a failed write, the reader gets the time to take a reply that is in the socket or about to arrive.
func TestReplyIsReadAfterAFailedWrite(t *testing.T) {
	for _, pause := range []time.Duration{0, 100 * ms} {
		pausable(t, script{"answered": always(scripted.Delay(ms))}, func(t *testing.T, r *rig, c *watchedConn) {
			c.Pause(pause)
			outcome := r.later(bg, scripted.Echo("answered"))
			pass(min(pause, 2*ms))

			c.Out().ShortWrites(1, syscall.EPIPE)
			require.NoError(t, r.Do(bg, scripted.Echo("n")))
			require.NoError(t, <-outcome)
		})
	}
}
