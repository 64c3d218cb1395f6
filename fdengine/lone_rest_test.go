package fdengine_test

import (
	"io"
	"net"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/carry"
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/goroutine"
	"github.com/fdengine/fullduplex/internal/testrig/scripted"
)

// restAfterReader has the reader deliver a reply and then rest. It runs beforeRest during that delivery.
func (r *loneRig) restAfterReader(beforeRest func()) {
	cmd := scripted.Echo("user's")
	cmd.OnDecode = func(fdengine.Reply) {
		r.PretendLoneStreak()
		beforeRest()
	}
	require.NoError(r.t, r.Do(bg, cmd))
	synctest.Wait()
}

// requireNewConnection requires that the next command gets its own reply, on a second connection.
func (r *loneRig) requireNewConnection() {
	r.t.Helper()
	next := own(scripted.Echo("next"))
	require.NoError(r.t, r.Do(bg, next))
	require.Equal(r.t, "next", next.Reply)
	require.Equal(r.t, []string{"next"}, r.server.ConnTokens(1))
}

// A surplus reply or a close that TLS has buffered is found before the next command is written.
func TestBufferedRecordsAreReadAroundARest(t *testing.T) {
	for name, record := range map[string]string{"a surplus reply": "+extra\r\n", "a close": ""} {
		buffer := func(r *loneRig) func() {
			return func() { r.buffered.Store(new(io.Reader(strings.NewReader(record)))) }
		}

		t.Run(name+" before", func(t *testing.T) {
			loneBubble(t, setup{}, false, func(t *testing.T, r *loneRig) {
				r.restAfterReader(buffer(r))
				r.requireNewConnection()
			})
		})

		t.Run(name+" during", func(t *testing.T) {
			loneBubble(t, setup{}, false, func(t *testing.T, r *loneRig) {
				r.server.Conn(0).Push(scripted.PushFrame("news"))
				pass(ms)
				r.afterRead.Store(new(buffer(r)))
				r.afterRest.Store(new(func() { time.Sleep(ms) })) // the writer is faster than the reader
				r.requireNewConnection()
			})
		})
	}
}

// A surplus reply during the rest closes the connection, whatever follows it.
func TestPushDoesNotExcuseASurplusReply(t *testing.T) {
	forEachSocket(t, setup{}, func(t *testing.T, r *loneRig) {
		r.server.Conn(0).Push([]byte("+extra\r\n"))
		pass(ms)
		r.afterRead.Store(new(func() { _, _ = r.server.Conn(0).NetConn().Write(scripted.PushFrame("news")) }))
		r.requireNewConnection()
	})
}

// Pushes that keep arriving after a rest do not keep the next command from being written.
func TestFloodOfPushesDoesNotBlockTheWriter(t *testing.T) {
	loneBubble(t, setup{}, true, func(t *testing.T, r *loneRig) {
		written := r.conn(0).Out().Accepted()
		left := 2000
		var push func()
		push = func() {
			time.Sleep(time.Microsecond)
			if left > 0 && r.conn(0).Out().Accepted() == written {
				left--
				r.afterRead.Store(&push)
				_, _ = r.server.Conn(0).NetConn().Write(scripted.PushFrame("news"))
			}
		}

		push()
		require.NoError(t, r.Ping(bg))
		require.Positive(t, left)
	})
}

// The reader does not rest if a command was written after its last delivery.
func TestReaderDoesNotRestWithACommandInFlight(t *testing.T) {
	loneBubble(t, slowEcho(), false, func(t *testing.T, r *loneRig) {
		done := &outcomes{}
		slow := scripted.Echo("slow")
		r.restAfterReader(func() {
			r.beforeInterrupt.Store(new(func() {
				assert.NoError(t, r.Submit(bg, slow, done))
				time.Sleep(ms)
			}))
		})

		pass(51 * ms)
		ok(t, done, slow)
	})
}

// A caller's use of the connection is limited, also just after the reader has removed the last deadline.
func TestLoanIsLimitedAfterTheReaderHasRead(t *testing.T) {
	forEachSocket(t, slowEcho(), func(t *testing.T, r *loneRig) {
		r.restAfterReader(func() {})
		slow := own(scripted.Echo("slow"))
		require.NoError(t, r.doAlone(bg, slow))
		require.NotEqual(t, goroutine.ID(), slow.decodedOn)
	})
}

// spyingProtocol calls onNext with the bytes that Next is about to parse.
type spyingProtocol struct {
	fdengine.Protocol
	onNext func(buf string)
}

func (p spyingProtocol) Next(buf []byte) (n, need int, kind fdengine.Kind, err error) {
	p.onNext(string(buf))
	return p.Protocol.Next(buf)
}

// A reply that arrived before a command was written is not given to it, and is parsed only once.
func TestSurplusBehindALoneReplyGoesToNoLaterCommand(t *testing.T) {
	const surplus = "+extra\r\n"
	var onSurplus func()
	o := setup{Server: script{"c": always(scripted.Reply("$1\r\nc\r\n" + surplus))}.options()}
	o.Engine.Protocol = func() fdengine.Protocol {
		return spyingProtocol{scripted.NewProtocol(), func(buf string) {
			if strings.HasPrefix(buf, surplus) {
				onSurplus()
			}
		}}
	}

	forEachSocket(t, o, func(t *testing.T, r *loneRig) {
		done := &outcomes{}
		later := requestOfSize("later", 40<<10) // too large to wait for the end of a delivery
		later.Traits.Class = carry.Replay
		parsed := 0
		onSurplus = func() {
			parsed++
			if parsed == 1 {
				assert.NoError(t, r.Submit(bg, later, done))
				time.Sleep(ms)
			}
		}

		require.NoError(t, r.doAlone(bg, own(scripted.Echo("c"))))
		pass(time.Second)
		ok(t, done, later)
		require.Equal(t, 1, parsed)
	})
}

// A caller does not write while the writer is still sending a wake-up.
func TestCallerWaitsForAWakeUp(t *testing.T) {
	o := slowEcho()
	o.Server.OnEmptyLine = func(*scripted.ServerConn) {}
	o.Engine.Protocol = func() fdengine.Protocol { return wakingProtocol{scripted.NewProtocol()} }
	forEachSocket(t, o, func(t *testing.T, r *loneRig) {
		submitAll(t, r, &outcomes{}, scripted.Echo("slow"), scripted.Echo("slow"))
		pass(60 * ms)
		r.afterWrite.Store(new(func() { time.Sleep(20 * ms) }))
		r.PretendLoneStreak()

		pass(41 * ms)
		require.Nil(t, r.afterWrite.Load(), "the wake-up has begun")
		require.Zero(t, r.sendAlone(1))
	})
}

// A streak of lone calls does not make the reader rest on a later connection that cannot be lent.
func TestStreakDoesNotCarryOverToACustomConnection(t *testing.T) {
	kind := "TCP"
	bubble(t, setup{Wrap: func(c net.Conn) net.Conn { return connKinds[kind](c) }}, func(t *testing.T, r *rig) {
		r.sendAlone(12)
		kind = "custom"
		r.server.CloseConns()
		pass(time.Second)

		require.NoError(t, sendBySubmit(r, replayBatch(1))[0])
		require.EqualValues(t, 1, r.Stats().Cuts)
	})
}
