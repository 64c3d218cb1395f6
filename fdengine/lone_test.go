package fdengine_test

import (
	"context"
	"fmt"
	"io"
	"net"
	"os"
	"regexp"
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
	"github.com/fdengine/fullduplex/internal/attempt"
	"github.com/fdengine/fullduplex/internal/enginehook"
	"github.com/fdengine/fullduplex/internal/goroutine"
	"github.com/fdengine/fullduplex/internal/testrig/memnet"
	"github.com/fdengine/fullduplex/internal/testrig/memsocket"
	"github.com/fdengine/fullduplex/internal/testrig/scripted"
	"github.com/fdengine/fullduplex/panics"
	"github.com/fdengine/fullduplex/pool"
)

// ownCmd is a command that the engine treats as one of this module's own; see isOwn.
type ownCmd struct {
	*scripted.Cmd
	decodedOn uint64 // the goroutine that ran DecodeReply
}

func own(c *scripted.Cmd) *ownCmd {
	o := &ownCmd{Cmd: c}
	c.OnDecode = func(fdengine.Reply) { o.decodedOn = goroutine.ID() }
	return o
}

func ownOfSize(token string, size int) *ownCmd {
	return own(&scripted.Cmd{Token: token, Args: []string{strings.Repeat("x", size)}})
}

func (o *ownCmd) Describe() (fdengine.Command, attempt.Traits) {
	return o.Cmd, attempt.Traits{Class: o.Traits.Class, Timeout: o.Traits.Timeout}
}

func (o *ownCmd) Encode(dst []byte, _ int, _ bool) (request []byte, tail int, payload string) {
	request, _ = o.AppendRequest(dst)
	return request, 0, ""
}

// hookedSocket runs a function once at the next Read, Write or inspection, or when the reader resumes.
type hookedSocket struct {
	memsocket.Socket
	r *loneRig
}

func runOnce(hook *atomic.Pointer[func()]) {
	if f := hook.Swap(nil); f != nil {
		(*f)()
	}
}

func (s hookedSocket) Read(b []byte) (int, error) {
	if read := s.r.buffered.Swap(nil); read != nil {
		return (*read).Read(b)
	}

	runOnce(&s.r.beforeRead)
	n, err := s.Socket.Read(b)
	if n > 0 {
		runOnce(&s.r.afterRead)
	}
	if err == nil && s.r.eofWithData.Swap(false) {
		err = io.EOF
	}
	return n, err
}

func (s hookedSocket) Write(b []byte) (int, error) {
	defer runOnce(&s.r.afterWrite)
	return s.Socket.Write(b)
}

func (s hookedSocket) SetReadDeadline(t time.Time) error {
	if t.IsZero() {
		runOnce(&s.r.afterRest)
	} else if t.Before(time.Now()) {
		runOnce(&s.r.beforeInterrupt)
	}
	return s.Socket.SetReadDeadline(t)
}

func (s hookedSocket) Close() error {
	runOnce(&s.r.beforeClose)
	return s.Socket.Close()
}

func (s hookedSocket) SyscallConn() (syscall.RawConn, error) {
	runOnce(&s.r.beforePeek)
	return s.Socket.SyscallConn()
}

// loneRig is a rig whose connections simulate sockets.
type loneRig struct {
	*rig
	beforeRead, afterRead, afterWrite, beforePeek, afterRest, beforeInterrupt, beforeClose atomic.Pointer[func()]
	eofWithData                                                                            atomic.Bool // the next Read returns io.EOF with its bytes, as TLS 1.2 can
	leased                                                                                 atomic.Pointer[pool.Conn]
	// buffered serves the next Read at once, as a record does that TLS has already taken from the socket.
	buffered atomic.Pointer[io.Reader]
}

// Lease, Put and Remove implement pool.Leaser.
func (r *loneRig) Lease(ctx context.Context) (*pool.Conn, error) {
	c, err := r.leaser.Lease(ctx)
	r.leased.Store(c)
	return c, err
}

func (r *loneRig) Put(c *pool.Conn) {
	if c.ShouldHandoff() {
		r.leaser.Remove(c, nil)
	} else {
		r.leaser.Put(c)
	}
}

func (r *loneRig) Remove(c *pool.Conn, why error) { r.leaser.Remove(c, why) }

// loneBubble runs f once the reader is resting. If exact is false, a timed-out write cannot be
// resumed, as with TLS.
func loneBubble(t *testing.T, o setup, exact bool, f func(t *testing.T, r *loneRig)) {
	t.Helper()
	if runtime.GOOS == "windows" {
		t.Skip("sockets cannot be inspected")
	}
	r := new(loneRig)
	o.Engine.Leaser = r
	o.Wrap = func(c net.Conn) net.Conn {
		c.(*memnet.Conn).SetExactWrite(exact)
		return hookedSocket{memsocket.Socket{Conn: c.(*memnet.Conn)}, r}
	}
	bubble(t, o, func(t *testing.T, started *rig) {
		r.rig = started
		require.Positive(t, r.sendAlone(12))
		f(t, r)
	})
}

// forEachSocket is loneBubble for both kinds of connection.
func forEachSocket(t *testing.T, o setup, f func(t *testing.T, r *loneRig)) {
	t.Run("TCP", func(t *testing.T) { loneBubble(t, o, true, f) })
	t.Run("TLS", func(t *testing.T) { loneBubble(t, o, false, f) })
}

// sendAlone sends n commands in sequence, and returns how many the caller wrote itself.
func (r *rig) sendAlone(n int) int {
	before := enginehook.LoneCalls(r.Engine)
	for i := range n {
		c := own(scripted.ReplayEcho(fmt.Sprint("alone", i)))
		require.NoError(r.t, r.Do(bg, c))
		require.Equal(r.t, c.Token, c.Reply)
		synctest.Wait()
	}
	return int(enginehook.LoneCalls(r.Engine) - before)
}

// doAlone is Do for a command that the caller must write itself.
func (r *loneRig) doAlone(ctx context.Context, c *ownCmd) error {
	r.t.Helper()
	before := enginehook.LoneCalls(r.Engine)
	err := r.Do(ctx, c)
	require.Equal(r.t, before+1, enginehook.LoneCalls(r.Engine), "the caller did not write %s", c.Token)
	return err
}

func TestLoneCallerWritesAndReadsAfterAStreak(t *testing.T) {
	forEachSocket(t, setup{}, func(t *testing.T, r *loneRig) {
		c := own(scripted.Echo("c"))
		require.NoError(t, r.doAlone(bg, c))
		require.Equal(t, goroutine.ID(), c.decodedOn)
		require.EqualValues(t, 13, r.Stats().Answered)
		require.Equal(t, 100, r.sendAlone(100))

		users := own(scripted.Echo("user's"))
		require.NoError(t, r.Do(bg, users.Cmd))
		require.NotEqual(t, goroutine.ID(), users.decodedOn)
		synctest.Wait()
		require.Zero(t, r.sendAlone(8), "another call ends the streak")
		require.Equal(t, 1, r.sendAlone(1))
	})
}

func TestAllowCallerIOOpensThePathToAnyCommand(t *testing.T) {
	forEachSocket(t, setup{Engine: fdengine.Options{AllowCallerIO: true}}, func(t *testing.T, r *loneRig) {
		all := []*ownCmd{own(scripted.Echo("a")), own(scripted.Echo("b")), own(scripted.Echo("c"))}
		require.NoError(t, r.Do(bg, all[0].Cmd))
		require.NoError(t, r.DoBatch(bg, []fdengine.Command{all[1].Cmd, all[2].Cmd}, nil))
		for _, c := range all {
			require.Equal(t, c.Token, c.Reply)
			require.Equal(t, goroutine.ID(), c.decodedOn)
		}

		before := enginehook.LoneCalls(r.Engine)
		failsAs(t, r.Do(bg, &scripted.Cmd{Token: "d", OnDecode: func(fdengine.Reply) { panic(io.EOF) }}), carry.Answered, io.EOF)
		require.Equal(t, before+1, enginehook.LoneCalls(r.Engine))
		r.sendAlone(1)
		require.EqualValues(t, 1, r.Stats().Panics)
		require.EqualValues(t, 1, r.Stats().Retired)
	})
}

func TestLonePathIsOffIfInDoubt(t *testing.T) {
	asSocket := func(c net.Conn) net.Conn { return memsocket.Socket{Conn: c.(*memnet.Conn)} }
	for name, o := range map[string]setup{
		"NoCallerIO": {Wrap: asSocket, Engine: fdengine.Options{NoCallerIO: true, AllowCallerIO: true}},
		"OnPush":     {Wrap: asSocket, Engine: fdengine.Options{OnPush: func([]byte) {}}},
		"OnReply":    {Wrap: asSocket, Engine: fdengine.Options{OnReply: func([]byte) {}}},
		"a wrapper":  {Wrap: func(c net.Conn) net.Conn { return &memnet.Pausable{Conn: c.(*memnet.Conn)} }},
	} {
		t.Run(name, func(t *testing.T) {
			bubble(t, o, func(t *testing.T, r *rig) { require.Zero(t, r.sendAlone(30)) })
		})
	}
}

func TestLargeWriteIsLeftToTheWriter(t *testing.T) {
	for exact, limit := range map[bool]int{true: 64 << 10, false: 4 << 10} {
		loneBubble(t, setup{}, exact, func(t *testing.T, r *loneRig) {
			require.NoError(t, r.doAlone(bg, ownOfSize("small", limit-100)))
			before := enginehook.LoneCalls(r.Engine)
			require.NoError(t, r.Do(bg, ownOfSize("large", limit)))
			require.Equal(t, before, enginehook.LoneCalls(r.Engine))
		})
	}
}

func TestLoneCallerDoesNotSendAfterACancel(t *testing.T) {
	ctx, cancel := context.WithCancel(bg)
	defer cancel()
	gate := func(_ context.Context, cmd fdengine.Command) error {
		if cmd.(*scripted.Cmd).Token == "gated" {
			cancel()
		}
		return nil
	}
	loneBubble(t, setup{Engine: fdengine.Options{Gate: gate}}, true, func(t *testing.T, r *loneRig) {
		done, stop := context.WithCancel(bg)
		stop()
		failsAs(t, r.Do(done, own(scripted.Echo("done"))), carry.NotSent, context.Canceled)
		r.beforePeek.Store(new(func() { time.Sleep(ms) })) // delays the writer until Do has returned
		failsAs(t, r.Do(ctx, own(scripted.Echo("gated"))), carry.NotSent, context.Canceled)
		pass(time.Second)
		require.Zero(t, r.server.Executions("done")+r.server.Executions("gated"))
	})
}

// The connection is not read while the reader rests, so the next goroutine to write must first
// check whether the server has closed it.
func TestCloseDuringTheRestFailsNoCommand(t *testing.T) {
	for _, pause := range []time.Duration{101 * time.Microsecond, 5 * ms} {
		for name, cmd := range map[string]func() fdengine.Command{
			"own":    func() fdengine.Command { return own(scripted.Echo("c")) },
			"user's": func() fdengine.Command { return scripted.Echo("c") },
		} {
			t.Run(fmt.Sprint(name, " after ", pause), func(t *testing.T) {
				forEachSocket(t, setup{}, func(t *testing.T, r *loneRig) {
					r.beforeRead.Store(new(func() { time.Sleep(ms) })) // the reader is slower than the writer
					r.afterRest.Store(new(func() { time.Sleep(ms) }))
					written := r.conn(0).Out().Accepted()
					r.server.Conn(0).NetConn().(*memnet.Conn).CloseWrite()
					pass(pause)
					require.NoError(t, r.Do(bg, cmd()))
					require.Equal(t, written, r.conn(0).Out().Accepted())
					require.Equal(t, 1, r.server.Executions("c"))
				})
			})
		}
	}
}

// An empty socket does not show that the reader has handled what it took from there.
func TestInputDuringTheRestIsHandledBeforeAWrite(t *testing.T) {
	for _, input := range []string{"+extra\r\n", strings.Repeat(string(scripted.PushFrame("a")), 1000) + "+extra\r\n"} {
		forEachSocket(t, setup{}, func(t *testing.T, r *loneRig) {
			r.server.Conn(0).Push([]byte(input))
			pass(20 * ms)
			r.afterRead.Store(new(func() { time.Sleep(50 * ms) }))
			c := own(scripted.Echo("c"))
			require.NoError(t, r.Do(bg, c))
			require.Equal(t, "c", c.Reply)
			require.NotContains(t, r.server.ConnTokens(0), "c")
		})
	}
}

// A caller in a synctest bubble reads another clock than the goroutines of an engine from outside.
func TestCallerWithAnotherClockIsNotLent(t *testing.T) {
	for _, shift := range []time.Duration{-time.Hour, time.Hour} {
		forEachSocket(t, setup{}, func(t *testing.T, r *loneRig) {
			r.ShiftClock(shift)
			r.afterRest.Store(new(func() { r.ShiftClock(-shift) }))
			require.Zero(t, r.sendAlone(1))
		})
	}
}

// A reply that has just been read may be old, so it does not show that the connection is still open.
func TestCloseBehindAnOldReplyFailsNoCommand(t *testing.T) {
	forEachSocket(t, setup{}, func(t *testing.T, r *loneRig) {
		r.beforeRead.Store(new(func() {
			synctest.Wait()
			_ = r.server.Conn(0).NetConn().(*memnet.Conn).CloseWrite()
			time.Sleep(500 * time.Microsecond)
		}))
		require.NoError(t, r.doAlone(bg, own(scripted.Echo("old"))))
		require.NoError(t, r.Do(bg, own(scripted.Echo("c"))))
		require.Equal(t, []string{"c"}, r.server.ConnTokens(1))
	})
}

func TestIdleCloseIsNoticedAfterTheRest(t *testing.T) {
	loneBubble(t, setup{}, true, func(t *testing.T, r *loneRig) {
		for range 5 { // calls prolong the rest
			pass(70 * ms)
			require.Equal(t, 1, r.sendAlone(1))
		}
		r.server.CloseConns()
		pass(100 * ms)
		require.EqualValues(t, 1, r.Stats().Cuts)
	})
}

func TestSlowReplyGoesToTheReader(t *testing.T) {
	o := setup{Server: script{"slow": always(scripted.Delay(50 * ms)), "canceled": always(scripted.Delay(50 * ms))}.options()}
	forEachSocket(t, o, func(t *testing.T, r *loneRig) {
		r.PretendLoneStreak()
		slow := own(scripted.Echo("slow"))
		require.NoError(t, r.doAlone(bg, slow))
		require.Equal(t, "slow", slow.Reply)
		synctest.Wait()

		ctx, cancel := context.WithTimeout(bg, time.Microsecond)
		defer cancel()
		within(t, 2*time.Microsecond, func() {
			failsAs(t, r.doAlone(ctx, own(scripted.Echo("canceled"))), carry.MaybeExecuted, context.DeadlineExceeded)
		})
		r.sendAlone(1)
		require.Equal(t, 1, r.server.Conns())
	})
}

func TestSlowRepliesTurnThePathOff(t *testing.T) {
	loneBubble(t, setup{}, true, func(t *testing.T, r *loneRig) {
		r.conn(0).In().Delay(30 * ms)
		require.Less(t, r.sendAlone(1000), 10)
		r.conn(0).In().Delay(0)
		require.Greater(t, r.sendAlone(1000), 850)
	})
}

// In a busy process the deadline passes although the reply has arrived. That must not end the streak.
func TestLateCallerKeepsItsStreak(t *testing.T) {
	forEachSocket(t, setup{}, func(t *testing.T, r *loneRig) {
		for range 20 {
			r.beforeRead.Store(new(func() { time.Sleep(30 * ms) }))
			require.NoError(t, r.doAlone(bg, own(scripted.Echo("c"))))
			synctest.Wait()
		}
	})
}

func TestReadTimeoutAppliesToALoneCall(t *testing.T) {
	o := setup{Server: script{"c": always(scripted.Stall())}.options(), Engine: fdengine.Options{ReadTimeout: 50 * ms}}
	forEachSocket(t, o, func(t *testing.T, r *loneRig) {
		within(t, 60*ms, func() {
			failsAs(t, r.doAlone(bg, own(scripted.Echo("c"))), carry.MaybeExecuted, os.ErrDeadlineExceeded)
		})
	})
}

func TestWriterFinishesAStuckWrite(t *testing.T) {
	for _, timeout := range []time.Duration{0, -1} {
		loneBubble(t, setup{Engine: fdengine.Options{WriteTimeout: timeout}}, true, func(t *testing.T, r *loneRig) {
			r.conn(0).Out().SetBuffer(100)
			r.conn(0).Out().Freeze()
			ctx, cancel := context.WithTimeout(bg, time.Microsecond)
			defer cancel()
			within(t, 2*time.Microsecond, func() { failsAs(t, r.doAlone(ctx, ownOfSize("stuck", 1000)), carry.MaybeExecuted) })
			pass(time.Second)
			r.conn(0).Out().Thaw()
			synctest.Wait()
			require.Equal(t, 1, r.server.Executions("stuck"))
			r.sendAlone(1)
			require.Equal(t, 1, r.server.Conns())
		})
	}
}

func TestShortDeadlineDoesNotOutliveTheLoan(t *testing.T) {
	forEachSocket(t, setup{}, func(t *testing.T, r *loneRig) {
		r.conn(0).Out().SetBuffer(100)
		r.conn(0).Out().Freeze()
		time.AfterFunc(time.Second, r.conn(0).Out().Thaw)
		require.NoError(t, r.Do(bg, ownOfSize("c", 1000).Cmd))
		require.Equal(t, 1, r.server.Conns())
	})
}

// A timeout would break a TLS connection, so its write must outlast the short deadline.
func TestTLSWriteGetsNoShortDeadline(t *testing.T) {
	loneBubble(t, setup{}, false, func(t *testing.T, r *loneRig) {
		r.conn(0).Out().SetBuffer(100)
		r.conn(0).Out().Freeze()
		time.AfterFunc(50*ms, r.conn(0).Out().Thaw)
		require.NoError(t, r.doAlone(bg, ownOfSize("c", 1000)))
		require.Equal(t, 1, r.server.Conns())
	})
}

func TestFailedLoneWriteHasAnHonestFate(t *testing.T) {
	for _, exact := range []bool{true, false} {
		loneBubble(t, setup{}, exact, func(t *testing.T, r *loneRig) {
			r.conn(0).Out().ShortWrites(10, syscall.ECONNRESET)
			var err error
			within(t, 100*ms, func() { err = r.doAlone(bg, own(scripted.Echo("c"))) })
			if exact {
				require.NoError(t, err)
				require.Equal(t, []string{"c"}, r.server.ConnTokens(1))
			} else {
				failsAs(t, err, carry.MaybeExecuted, syscall.ECONNRESET)
			}
		})
	}
}

func TestLostReplyOfALoneCallIsRecovered(t *testing.T) {
	o := setup{Server: script{"replay": first(1, scripted.HalfReply()), "once": first(1, scripted.DropAfter())}.options()}
	forEachSocket(t, o, func(t *testing.T, r *loneRig) {
		c := own(scripted.ReplayEcho("replay"))
		require.NoError(t, r.doAlone(bg, c))
		require.Equal(t, 2, c.Sends)
		r.sendAlone(10)
		failsAs(t, r.doAlone(bg, own(scripted.Echo("once"))), carry.MaybeExecuted)
		require.Equal(t, 1, r.server.Executions("once"))
	})
}

type exitingRerouter struct{}

func (exitingRerouter) Reroute(fdengine.Hint) *fdengine.Engine {
	runtime.Goexit()
	return nil
}

func TestErrorReplyGoesToTheReader(t *testing.T) {
	o := setup{Engine: fdengine.Options{Rerouter: exitingRerouter{}}}
	o.Server = script{"busy": first(1, scripted.Refuse("BUSY")), "moved": always(scripted.Refuse("MOVED 1 there:1"))}.options()
	forEachSocket(t, o, func(t *testing.T, r *loneRig) {
		require.NoError(t, r.doAlone(bg, own(scripted.Echo("busy"))))
		r.sendAlone(10)
		require.ErrorIs(t, r.doAlone(bg, own(scripted.Echo("moved"))), panics.ErrGoexit)
	})
}

// An error reply explains a closed connection better than the EOF that follows the reply.
func TestErrorReplyBeforeEOFIsTheCause(t *testing.T) {
	forEachSocket(t, setup{Server: script{"c": first(1, scripted.Refuse("READONLY no"))}.options()}, func(t *testing.T, r *loneRig) {
		r.eofWithData.Store(true)
		require.NoError(t, r.doAlone(bg, own(scripted.Echo("c"))))
		require.Contains(t, r.Stats().LastError, "READONLY")
	})
}

func TestLoneCallerLeavesOtherRepliesToTheReader(t *testing.T) {
	forEachSocket(t, setup{}, func(t *testing.T, r *loneRig) {
		other, o := own(scripted.Echo("other")), &outcomes{}
		r.beforeRead.Store(new(func() { // both replies arrive in one read
			require.NoError(t, r.Submit(bg, other.Cmd, o))
			synctest.Wait()
			require.Equal(t, 1, r.server.Executions("other"), "the writer must not wait for the lone caller")
		}))
		require.NoError(t, r.doAlone(bg, own(scripted.Echo("c"))))
		synctest.Wait()
		ok(t, o, other.Cmd)
		require.NotEqual(t, goroutine.ID(), other.decodedOn)
	})
}

func TestCallerThatIsNoLongerAloneLeavesTheWrite(t *testing.T) {
	forEachSocket(t, setup{}, func(t *testing.T, r *loneRig) {
		pass(ms)
		other, o := own(scripted.Echo("other")), &outcomes{}
		r.beforePeek.Store(new(func() { require.NoError(t, r.Submit(bg, other.Cmd, o)) }))
		require.NoError(t, r.Do(bg, own(scripted.Echo("c"))))
		synctest.Wait()
		ok(t, o, other.Cmd)
		require.NotEqual(t, goroutine.ID(), other.decodedOn)
		require.Equal(t, []string{"c", "other"}, r.server.Order()[12:])
	})
}

// While a caller writes, neither a new command nor the end of the session may start the writer.
func TestWriterWaitsForALoneWrite(t *testing.T) {
	loneBubble(t, setup{}, true, func(t *testing.T, r *loneRig) {
		r.conn(0).Out().SetBuffer(100)
		r.conn(0).Out().Freeze()
		other, o := ownOfSize("other", 500).Cmd, &outcomes{}
		time.AfterFunc(100*time.Microsecond, func() { _ = r.Submit(bg, other, o) })
		time.AfterFunc(50*ms, r.conn(0).Out().Thaw)
		require.NoError(t, r.doAlone(bg, ownOfSize("c", 1000)))
		synctest.Wait()
		ok(t, o, other)
		want := [][]string{{"ECHO", "c", strings.Repeat("x", 1000)}, {"ECHO", "other", other.Args[0]}}
		log := r.server.ConnLog(0)
		require.Equal(t, want, log[len(log)-2:])
	})
}

// A reply can arrive before the writer's Write has returned. The writer then still owns its fields.
func TestCallerWaitsForTheWritersWrite(t *testing.T) {
	forEachSocket(t, setup{}, func(t *testing.T, r *loneRig) {
		r.afterWrite.Store(new(func() { time.Sleep(ms) }))
		require.NoError(t, r.Do(bg, scripted.Echo("user's")))
		synctest.Wait()
		r.PretendLoneStreak()
		r.server.Conn(0).Push(scripted.PushFrame("a", "b")) // after this delivery the reader rests
		synctest.Wait()
		require.Zero(t, r.sendAlone(1))
	})
}

func TestBytesBehindALoneReplyAreJudged(t *testing.T) {
	push := scripted.PushFrame("a", "b")
	for name, c := range map[string]struct {
		behind, later string
		cuts          uint64
	}{
		"a reply":      {"+extra\r\n", "", 1},
		"half a reply": {"+ex", "tra\r\n", 1},
		"a push":       {string(push), "", 0},
		"half a push":  {string(push[:5]), string(push[5:]), 0},
		"garbage":      {"?\r\n", "", 1},
	} {
		t.Run(name, func(t *testing.T) {
			o := setup{Server: script{"c": always(scripted.Reply("$1\r\nc\r\n" + c.behind))}.options()}
			loneBubble(t, o, true, func(t *testing.T, r *loneRig) {
				r.afterRest.Store(new(func() { time.Sleep(ms) })) // the next command is faster than the reader
				require.NoError(t, r.doAlone(bg, own(scripted.Echo("c"))))
				if c.later != "" {
					r.server.Conn(0).Push([]byte(c.later))
					pass(2 * ms)
					require.Equal(t, c.cuts, r.Stats().Cuts)
				}
				next := own(scripted.Echo("next"))
				require.NoError(t, r.Do(bg, next))
				require.Equal(t, "next", next.Reply)
				require.Equal(t, c.cuts, r.Stats().Cuts)
			})
		})
	}
}

func TestNothingWaitsForTheRest(t *testing.T) {
	t.Run("Close", func(t *testing.T) {
		forEachSocket(t, setup{}, func(t *testing.T, r *loneRig) {
			within(t, time.Microsecond, func() { _ = r.Close(); <-r.Done() })
		})
	})
	t.Run("Close during a delivery", func(t *testing.T) {
		forEachSocket(t, setup{}, func(t *testing.T, r *loneRig) {
			c := own(scripted.Echo("c"))
			c.OnDecode = func(fdengine.Reply) { _ = r.Close(); synctest.Wait() }
			require.NoError(t, r.doAlone(bg, c))
			within(t, time.Microsecond, func() { <-r.Done() })
		})
	})
	t.Run("Shutdown", func(t *testing.T) {
		forEachSocket(t, setup{}, func(t *testing.T, r *loneRig) {
			within(t, time.Microsecond, func() { _, _ = r.Shutdown(bg) })
			require.Zero(t, r.Stats().Cuts)
		})
	})
	t.Run("Shutdown during a call", func(t *testing.T) {
		forEachSocket(t, setup{}, func(t *testing.T, r *loneRig) {
			r.beforeRead.Store(new(func() {
				go r.Shutdown(bg)
				time.Sleep(time.Microsecond)
			}))
			require.NoError(t, r.doAlone(bg, own(scripted.Echo("c"))))
			within(t, time.Microsecond, func() { <-r.Done() })
			require.Zero(t, r.Stats().Cuts)
		})
	})
	t.Run("a ping", func(t *testing.T) {
		forEachSocket(t, setup{Engine: fdengine.Options{PingEvery: 10 * ms}}, func(t *testing.T, r *loneRig) {
			pass(11 * ms)
			require.EqualValues(t, 13, r.Stats().Replies)
		})
	})
	t.Run("a failover", func(t *testing.T) {
		forEachSocket(t, setup{}, func(t *testing.T, r *loneRig) {
			pass(ms) // the engine backs off if the connection had no write after its first instant
			r.sendAlone(1)
			r.leased.Load().MarkHandoff()
			within(t, time.Microsecond, func() { require.NoError(t, r.Do(bg, own(scripted.Echo("c")))) })
			require.NotContains(t, r.server.ConnTokens(0), "c")
		})
	})
	t.Run("a renewal", func(t *testing.T) {
		forEachSocket(t, setup{Engine: fdengine.Options{MaxHold: time.Second}}, func(t *testing.T, r *loneRig) {
			for range 20 {
				pass(50 * ms)
				within(t, time.Microsecond, func() { require.NoError(t, r.Do(bg, own(scripted.Echo("c")))) })
			}
			require.EqualValues(t, 1, r.Stats().Renewals)
		})
	})
}

func TestManualShowsTheMovesOfALoan(t *testing.T) {
	page, err := os.ReadFile("../docs/contributing/INTERNALS.md")
	require.NoError(t, err)
	shown := map[string][]string{}
	for _, m := range regexp.MustCompile(`(?m)^((?:reader|caller|writer)[A-Z]\w+) +-> (\w+(?:, \w+)*)`).FindAllStringSubmatch(string(page), -1) {
		shown[m[1]] = strings.Split(m[2], ", ")
	}
	require.Equal(t, fdengine.LoanMoves(), shown)
}
