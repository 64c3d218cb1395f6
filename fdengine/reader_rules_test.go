package fdengine_test

import (
	"bytes"
	"io"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/carry"
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/attempt"
	"github.com/fdengine/fullduplex/internal/testrig/scripted"
	"github.com/fdengine/fullduplex/panics"
)

// readFailsWith returns a setup whose connections report err in place of any error of Read.
func readFailsWith(err error) setup {
	return setup{Wrap: func(c net.Conn) net.Conn { return readErrorConn{c, err} }}
}

type readErrorConn struct {
	net.Conn
	err error
}

func (c readErrorConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	if err != nil {
		err = c.err
	}
	return n, err
}

// Bytes that the handshake read ahead are handled once, although the connection is leased again.
func TestUnreadBytesAreConsumedOnce(t *testing.T) {
	pushes := make(chan string, 4)
	server := scripted.Options{Handshake: map[string]string{"PING": "+PONG\r\n" + string(scripted.PushFrame("x"))}}
	o := fdengine.Options{IdleRelease: 30 * time.Second, PingEvery: -1, OnPush: func(frame []byte) { pushes <- string(frame) }}
	bubble(t, setup{Server: server, Engine: o}, func(t *testing.T, r *rig) {
		for range 2 {
			require.NoError(t, r.Do(bg, scripted.Echo("a")))
			pass(time.Minute)
		}
		require.Equal(t, 1, r.net.Dials())
		require.Len(t, pushes, 1)
	})
}

// A connection that fails just as the engine gives it up is not reused (P7).
func TestFailureOfTheLastReadRemovesTheConn(t *testing.T) {
	o := readFailsWith(io.EOF)
	bubble(t, o, func(t *testing.T, r *rig) {
		require.NoError(t, r.Ping(bg))
		_, err := r.Shutdown(bg)
		require.NoError(t, err)
		require.Equal(t, []error{io.EOF}, r.leaser.Reasons())
	})
}

// A timeout that the engine did not cause is a failure of the connection like any other.
func TestForeignReadTimeoutCutsTheConn(t *testing.T) {
	bubble(t, setup{}, func(t *testing.T, r *rig) {
		require.NoError(t, r.Ping(bg))
		require.NoError(t, r.conn(0).SetReadDeadline(time.Now()))
		require.EqualValues(t, 1, r.Stats().Cuts)
	})
}

// panicsInIs is an error that cannot be compared.
type panicsInIs struct{ error }

func (panicsInIs) Is(error) bool { panic("Is") }

// A panic in a method of the error of Read cuts the connection, and is reported as its cause (P11).
func TestPanicInAReadErrorIsReported(t *testing.T) {
	o := readFailsWith(panicsInIs{io.EOF})
	o.Server = script{"a": always(scripted.DropAfter())}.options()
	bubble(t, o, func(t *testing.T, r *rig) {
		err := r.Do(bg, scripted.Echo("a"))
		failsAs(t, err, carry.MaybeExecuted)

		var p *panics.Error
		require.ErrorAs(t, err, &p)
		require.Equal(t, "Is", p.Value)
		require.EqualValues(t, 1, r.Stats().Panics)
	})
}

// A negative count from Read is reported as such, and does not make the engine panic.
func TestNegativeReadCountIsAnError(t *testing.T) {
	conn := &miscountConn{read: -1000}
	wrap := func(c net.Conn) net.Conn {
		conn.Conn = c
		return conn
	}

	bubble(t, setup{Wrap: wrap}, func(t *testing.T, r *rig) {
		require.NoError(t, r.Ping(bg))
		synctest.Wait()
		conn.armed.Store(true)
		require.ErrorContains(t, r.Do(bg, scripted.Echo("a")), "Read returned")
		require.Zero(t, r.Stats().Panics)
	})
}

// rejectsPushes is a closingProtocol that finds each push malformed.
type rejectsPushes struct{ closingProtocol }

func (p *rejectsPushes) Next(buf []byte) (n, need int, kind fdengine.Kind, err error) {
	n, need, kind, err = p.closingProtocol.Next(buf)
	if kind == fdengine.KindPush {
		return 0, 0, kind, errDecode
	}
	return n, need, kind, err
}

// A last reply proves nothing if bytes follow it that may be more than a push (P4).
func TestMalformedPushVoidsALastReply(t *testing.T) {
	s := script{"bye": always(scripted.Reply("+bye\r\n" + string(scripted.PushFrame("x")))), "next": first(1, scripted.Stall())}
	o := fdengine.Options{Protocol: func() fdengine.Protocol { return new(rejectsPushes) }}
	bubble(t, setup{Server: s.options(), Engine: o}, func(t *testing.T, r *rig) {
		errs := make([]error, 2)
		_ = r.DoBatch(bg, []fdengine.Command{scripted.Echo("bye"), scripted.Echo("next")}, errs)
		require.NoError(t, errs[0])
		failsAs(t, errs[1], carry.MaybeExecuted)
	})
}

const digitReply = len("$1\r\n0\r\n")

// replyLog is the Receiver of a pipeline whose command i echoes itoa(i). It lists the commands whose
// replies it got.
type replyLog struct {
	got   []int
	plain int  // how many of them came through ReceivePlain
	wrong bool // a command got the reply to another
}

func (*replyLog) Name(int) string { return "ECHO" }

func (l *replyLog) Receive(i int, frame []byte) error {
	l.got = append(l.got, i)
	l.wrong = l.wrong || frame[0] == '$' && !bytes.Equal(frame, scripted.AppendBulk(nil, itoa(i)))
	return nil
}

func (l *replyLog) ReceivePlain(from, to int, buf []byte) (n, size int) {
	for ; from+n < to && len(buf)-size >= digitReply && buf[size] == '$'; n++ {
		_ = l.Receive(from+n, buf[size:size+digitReply])
		size += digitReply
	}
	l.plain += n
	return n, size
}

// A Receiver gets each reply once and in order, in bulk where possible, also around a refusal (P2).
func TestReceiverGetsEachReplyOnce(t *testing.T) {
	for _, refused := range []string{"", "3"} {
		bubble(t, setup{Server: busyAtFirst(refused)}, func(t *testing.T, r *rig) {
			log := new(replyLog)
			encoded := &attempt.Encoded{Receiver: log}
			for i := range 8 {
				request := scripted.AppendRequest(nil, "ECHO", itoa(i))
				encoded.Bytes = append(encoded.Bytes, request...)
				encoded.End(len(request), carry.Replay, false)
			}

			require.NoError(t, r.Ping(bg))
			r.conn(0).In().Freeze() // so that all replies arrive in one read
			results := r.startPipeline(&attempt.Pipeline{Encoded: encoded}, make([]fdengine.Command, 8)...)
			r.conn(0).In().Thaw()
			<-results

			require.Zero(t, r.Stats().InFlightCommands)
			require.Equal(t, []int{0, 1, 2, 3, 4, 5, 6, 7}, log.got)
			require.Positive(t, log.plain)
			require.False(t, log.wrong)
		})
	}
}

// A command's Verdict sees its skipped frames, but not those that answer the prefix of a redirect.
func TestVerdictSeesNoReplyToAPrefix(t *testing.T) {
	bubble(t, setup{}, func(t *testing.T, r *rig) {
		var seen string
		c := &scripted.JudgingCmd{Cmd: *scripted.Echo("b")}
		c.Prefix = [][]string{{"ECHO", "a"}}
		c.Traits = fdengine.Spec{Frames: 2, Skip: 1}
		c.Judge = func(frames []byte, _ bool) fdengine.Verdict {
			seen = string(frames)
			return fdengine.Verdict{}
		}

		require.NoError(t, r.Do(&attempt.Context{Context: bg, State: attempt.State{Prefix: askingPrefix}}, c))
		require.Equal(t, "$1\r\na\r\n$1\r\nb\r\n", seen)
		require.Equal(t, "b", c.Reply)
	})
}
