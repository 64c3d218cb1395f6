package fdengine_test

import (
	"bytes"
	"context"
	"errors"
	"net"
	"os"
	"slices"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/attempt"
	"github.com/fdengine/fullduplex/internal/testrig/memnet"
	"github.com/fdengine/fullduplex/internal/testrig/memsocket"
	"github.com/fdengine/fullduplex/internal/testrig/scripted"
)

// connKinds wrap a connection as each kind that the writer treats differently.
var connKinds = map[string]func(net.Conn) net.Conn{
	"custom": func(c net.Conn) net.Conn { return c },
	"TCP":    func(c net.Conn) net.Conn { return memsocket.Socket{Conn: c.(*memnet.Conn)} },
	"TLS": func(c net.Conn) net.Conn {
		c.(*memnet.Conn).SetExactWrite(false)
		return memsocket.Socket{Conn: c.(*memnet.Conn)}
	},
}

// largeWrites are the sizes of requests that the writer sends in several pieces, or without a copy.
var largeWrites = map[string][]int{
	"a full write":      {256 << 10},
	"a byte more":       {256<<10 + 1},
	"two writes":        {40, 600 << 10, 40},
	"many small ones":   slices.Repeat([]int{2000}, 60),
	"a run and another": append(slices.Repeat([]int{2000}, 60), 3000),
}

// Requests arrive whole and in order, however the writer divides them.
func TestLargeWritesArriveIntact(t *testing.T) {
	routes := routesNamed("Do plain", "Do Splitter", "DoBatch plain", "DoBatch Splitter", "encoded", "encoded with payloads")
	for kind, wrap := range connKinds {
		bubble(t, setup{Wrap: wrap}, func(t *testing.T, r *rig) {
			require.NoError(t, r.Ping(bg))
			for name, sizes := range largeWrites {
				for _, via := range routes {
					cmds := requestsOfSizes(sizes...)
					before := len(r.server.Requests(0))
					require.NoError(t, errors.Join(via.send(r, cmds...)...), "%s, %s, %s", kind, name, via.name)

					arrived := r.server.Requests(0)[before:]
					same := func(req scripted.Request, c *scripted.Cmd) bool {
						return slices.Equal(req.Args, []string{"ECHO", c.Token, c.Args[0]})
					}
					require.True(t, slices.EqualFunc(arrived, cmds, same), "%s, %s, %s", kind, name, via.name)
				}
			}
		})
	}
}

// A reply that arrives while the end of a large request has yet to be copied cannot be its reply.
func TestReplyBeforeTheEndOfALargeRequestIsSurplus(t *testing.T) {
	for _, kind := range []string{"custom", "TCP"} {
		routes := routesNamed("Do plain", "Do Splitter", "encoded", "encoded with payloads")
		forEachRoute(t, routes, setup{Wrap: connKinds[kind]}, func(t *testing.T, r *rig, via route) {
			require.NoError(t, r.Ping(bg))
			r.conn(0).Out().Freeze()
			time.AfterFunc(ms, func() { r.server.Conn(0).Push([]byte("+early\r\n")) })

			cmd := requestOfSize("large", 300<<10)
			require.NoError(t, via.send(r, cmd)[0])
			require.Equal(t, "large", cmd.Reply)
			require.Equal(t, 2, r.server.Conns())
		})
	}
}

// The requests of a run stay untouched while the writer sends from them, even if surplus replies have
// finished the run.
func TestRunThatIsBeingWrittenIsRetained(t *testing.T) {
	sizes := largeWrites["many small ones"]
	bubble(t, setup{Wrap: connKinds["TCP"]}, func(t *testing.T, r *rig) {
		for _, blocked := range []bool{false, true} {
			if blocked {
				r.conn(0).Out().Freeze()
				time.AfterFunc(ms, func() { r.server.Conn(0).Push(bytes.Repeat([]byte("+early\r\n"), len(sizes))) })
			}

			p := &attempt.Pipeline{Context: bg}
			require.NoError(t, errors.Join(sendEncodedAs(r, p, preEncode(requestsOfSizes(sizes...), false))...))
			require.Equal(t, blocked, p.Retained)
		}
	})
}

// A reply can arrive before Write returns. No timeout runs once both are over.
func TestNoTimeoutRunsAfterAnEarlyReply(t *testing.T) {
	for _, deadlineErr := range []error{nil, errors.ErrUnsupported} {
		wrap := func(c net.Conn) net.Conn {
			slowReturn := func(b []byte) (int, error) {
				defer time.Sleep(ms)
				return c.Write(b)
			}
			return &faultyConn{Conn: c.(*memnet.Conn), write: slowReturn, writeDeadline: func(time.Time) error { return deadlineErr }}
		}

		bubble(t, setup{Wrap: wrap}, func(t *testing.T, r *rig) {
			require.NoError(t, r.Ping(bg))
			pass(20 * time.Second)
			require.Zero(t, r.Stats().Cuts)
		})
	}
}

// A write that cannot be resumed must send 16 KiB within each WriteTimeout.
func TestLimitOfWriteProgress(t *testing.T) {
	const progress = 16 << 10
	for perSecond, want := range map[int]error{progress: nil, progress - 1: os.ErrDeadlineExceeded} {
		wrap := func(c net.Conn) net.Conn {
			c.(*memnet.Conn).SetExactWrite(false)
			var deadline time.Time
			limited := func(b []byte) (int, error) {
				time.Sleep(time.Second * time.Duration(len(b)) / time.Duration(perSecond))
				if !deadline.IsZero() && time.Now().After(deadline) {
					return 0, os.ErrDeadlineExceeded
				}
				return c.Write(b)
			}
			return &faultyConn{Conn: c.(*memnet.Conn), write: limited, writeDeadline: func(at time.Time) error { deadline = at; return nil }}
		}

		bubble(t, setup{Wrap: wrap, Engine: fdengine.Options{WriteTimeout: time.Second}}, func(t *testing.T, r *rig) {
			require.ErrorIs(t, r.Do(bg, requestOfSize("c", 3*progress)), want)
		})
	}
}

// The first request of a large command is answered while the rest is being written. The buffer for that
// write is not shared with later requests.
func TestLargeCommandOfSeveralRequests(t *testing.T) {
	for _, kind := range []string{"custom", "TCP"} {
		o := setup{Wrap: connKinds[kind], Engine: fdengine.Options{Window: 1}}
		forEachRoute(t, routesNamed("Submit plain", "Submit Splitter"), o, func(t *testing.T, r *rig, via route) {
			require.NoError(t, r.Ping(bg))
			r.conn(0).Out().Delay(ms)

			for round := range 2 {
				var cmds []*scripted.Cmd
				for i := range 3 {
					cmd := requestOfSize(itoa(round)+itoa(i), 300<<10)
					cmd.Prefix = [][]string{{"ECHO", "first"}}
					cmd.Traits = fdengine.Spec{Frames: 2, Skip: 1}
					cmds = append(cmds, scripted.Echo("a small one between"), cmd)
				}

				require.NoError(t, errors.Join(via.send(r, cmds...)...))
				for _, c := range cmds {
					require.Equal(t, c.Token, c.Reply)
				}
			}
			require.Equal(t, 1, r.server.Conns())
		})
	}
}

// Without deadlines, a large write must still send only 16 KiB within each WriteTimeout.
func TestSlowWriteWithoutDeadlinesIsNotCut(t *testing.T) {
	wrap := func(c net.Conn) net.Conn {
		slow := func(b []byte) (int, error) {
			time.Sleep(900 * ms * time.Duration(len(b)) / (16 << 10))
			return c.Write(b)
		}
		return &faultyConn{Conn: c.(*memnet.Conn), write: slow, writeDeadline: func(time.Time) error { return errors.ErrUnsupported }}
	}

	bubble(t, setup{Wrap: wrap, Engine: fdengine.Options{WriteTimeout: time.Second}}, func(t *testing.T, r *rig) {
		require.NoError(t, r.Do(bg, requestOfSize("c", 48<<10)))
		require.Equal(t, 1, r.server.Conns())
	})
}

// A Write that fails, other than by a timeout, is the last on its connection. Its count is believed only if
// it is possible.
func TestFailedWriteIsTheLast(t *testing.T) {
	for _, c := range []struct {
		n    int
		want error
	}{{1, nil}, {-1, fdengine.ErrMaybeExecuted}, {1000, fdengine.ErrMaybeExecuted}} {
		wakeUpBubble(t, fdengine.Options{}, func(t *testing.T, r *wakeUpRig) {
			synctest.Wait()
			written := r.conn(0).Out().Accepted()
			r.nextWrite.Store(new(func() (int, error) { return c.n, syscall.EPIPE }))

			require.ErrorIs(t, r.Do(bg, scripted.Echo("c")), c.want)
			require.Equal(t, written, r.conn(0).Out().Accepted())
			require.NoError(t, r.Ping(bg))
		})
	}
}

// A write that has made progress is resumed after a timeout, whichever error the connection uses for that.
func TestTimedOutWriteWithProgressIsResumed(t *testing.T) {
	for _, timeout := range []error{os.ErrDeadlineExceeded, context.DeadlineExceeded} {
		bubble(t, setup{}, func(t *testing.T, r *rig) {
			require.NoError(t, r.Ping(bg))
			r.conn(0).Out().ShortWrites(5, timeout)
			require.NoError(t, r.Do(bg, scripted.Echo("c")))
			require.Equal(t, 1, r.server.Conns())
		})
	}
}
