package fdengine_test

import (
	"context"
	"errors"
	"io"
	"net"
	"os"
	"runtime"
	"strings"
	"syscall"
	"testing"
	"testing/iotest"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/carry"
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/memnet"
	"github.com/fdengine/fullduplex/internal/testrig/scripted"
	"github.com/fdengine/fullduplex/pool"
)

// exchangeRig is a connection for Exchange, whose other end the test operates.
type exchangeRig struct {
	client, server *memnet.Conn
	conn           *pool.Conn
	options        fdengine.ExchangeOptions
}

func exchangeBubble(t *testing.T, f func(t *testing.T, x *exchangeRig)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		client, server := memnet.Pipe(memnet.Options{})
		defer server.Close()
		defer client.Close()
		f(t, &exchangeRig{client, server, pool.NewConn(client, client, time.Now()), fdengine.ExchangeOptions{Protocol: scripted.NewProtocol()}})
	})
}

func (x *exchangeRig) say(text string) { _, _ = io.WriteString(x.server, text) }

func (x *exchangeRig) wrap(c net.Conn) { x.conn = pool.NewConn(c, c, time.Now()) }

func (x *exchangeRig) do(cmd fdengine.Command) (fdengine.Fate, error) {
	return fdengine.Exchange(bg, x.conn, cmd, x.options)
}

// A command that cannot be sent leaves the connection untouched and usable.
func TestExchangeRejectsBeforeItWrites(t *testing.T) {
	withSpec := func(s fdengine.Spec) fdengine.Command { return &scripted.Cmd{Token: "c", Traits: s} }
	exchangeBubble(t, func(t *testing.T, x *exchangeRig) {
		x.conn.NotAtomic = errNotAtomic
		for want, cmd := range map[string]fdengine.Command{
			"command is nil":              nil,
			"Spec.Skip is -1":             withSpec(fdengine.Spec{Skip: -1}),
			"Spec.Skip is 2":              withSpec(fdengine.Spec{Frames: 2, Skip: 2}),
			errNotAtomic.Error():          withSpec(fdengine.Spec{Atomic: true}),
			fdengine.ErrOtherConn.Error(): withSpec(fdengine.Spec{Conn: new(pool.Conn)}),
			"cannot be encoded":           &scripted.Cmd{EncodeErr: errors.New("cannot be encoded")},
			"panics when encoded":         &scripted.Cmd{EncodePanic: "panics when encoded"},
		} {
			fate, err := x.do(cmd)
			require.ErrorContains(t, err, want)
			require.Equal(t, carry.NotSent, fate)
		}

		_, err := fdengine.Exchange(bg, x.conn, scripted.Echo("c"), fdengine.ExchangeOptions{})
		require.ErrorContains(t, err, "Protocol is required")
		_, err = fdengine.Exchange(bg, nil, scripted.Echo("c"), x.options)
		require.ErrorContains(t, err, "is nil")
		require.Zero(t, x.client.Out().Accepted())

		x.say("+OK\r\n+OK\r\n")
		_, err = x.do(withSpec(fdengine.Spec{Frames: 2, Skip: 1, Conn: x.conn}))
		require.NoError(t, err)

		x.conn.NotAtomic = nil
		x.say("+OK\r\n")
		_, err = x.do(withSpec(fdengine.Spec{Atomic: true}))
		require.NoError(t, err)
		require.Equal(t, 2, x.client.Out().Writes())
	})
}

// A decoder's claim that the command was not sent holds only if the verdicts prove that none of it ran.
// The connection is reused unless a verdict that can be trusted ends it.
func TestExchangeFollowsTheVerdicts(t *testing.T) {
	const good, busy, readOnly, failed, fatal = "+OK\r\n", "-BUSY\r\n", "-READONLY\r\n", "-ERR\r\n", "-ERR Protocol error\r\n"
	for name, c := range map[string]struct {
		replies []string
		opaque  bool
		own     *fdengine.Verdict
		fate    carry.Fate
		broken  bool
	}{
		"a plain reply":         {replies: []string{good}, fate: carry.Answered},
		"an error":              {replies: []string{failed}, fate: carry.Answered},
		"refused":               {replies: []string{busy}, fate: carry.NotSent},
		"all refused":           {replies: []string{busy, busy}, fate: carry.NotSent},
		"partly refused":        {replies: []string{good, busy}, fate: carry.Answered},
		"refused, then failed":  {replies: []string{busy, failed}, fate: carry.Answered},
		"retired, then refused": {replies: []string{readOnly, busy}, fate: carry.NotSent, broken: true},
		"opaque, refused":       {replies: []string{readOnly}, opaque: true, fate: carry.Answered},
		"opaque, fatal":         {replies: []string{fatal}, opaque: true, fate: carry.Answered, broken: true},
		"own: not run":          {replies: []string{good, good}, own: &fdengine.Verdict{Ran: fdengine.RanNo}, fate: carry.NotSent},
		"own: not run, opaque":  {replies: []string{good}, opaque: true, own: &fdengine.Verdict{Ran: fdengine.RanNo}, fate: carry.Answered},
		"own: may have run":     {replies: []string{readOnly}, own: &fdengine.Verdict{}, fate: carry.Answered},
		"own: retire":           {replies: []string{good}, own: &fdengine.Verdict{Conn: fdengine.Retire}, fate: carry.Answered, broken: true},
		"own: last":             {replies: []string{good}, own: &fdengine.Verdict{Last: true}, fate: carry.Answered, broken: true},
	} {
		t.Run(name, func(t *testing.T) {
			exchangeBubble(t, func(t *testing.T, x *exchangeRig) {
				n := len(c.replies)
				judging := &scripted.JudgingCmd{Cmd: scripted.Cmd{DecodeErr: errUnsent, Traits: fdengine.Spec{Frames: n, Skip: n - 1, Opaque: c.opaque}}}
				judging.Judge = func(frames []byte, _ bool) fdengine.Verdict {
					require.Equal(t, strings.Join(c.replies, ""), string(frames))
					return *c.own
				}
				var cmd fdengine.Command = &judging.Cmd
				if c.own != nil {
					cmd = judging
				}

				x.say(strings.Join(c.replies, string(scripted.PushFrame("dropped"))))
				fate, err := x.do(cmd)
				require.Same(t, errUnsent, err)
				require.Equal(t, c.fate, fate)
				require.Equal(t, c.broken, x.conn.Broken())
				require.Equal(t, c.replies[n-1], judging.Raw)
			})
		})
	}
}

// Exchange sets only the deadlines for which it has a timeout, and clears only those.
func TestExchangeLeavesOtherDeadlines(t *testing.T) {
	for _, o := range []fdengine.ExchangeOptions{{}, {ReadTimeout: time.Second}, {WriteTimeout: time.Second}, {ReadTimeout: -1, WriteTimeout: -1}} {
		exchangeBubble(t, func(t *testing.T, x *exchangeRig) {
			require.NoError(t, x.conn.SetDeadline(time.Now().Add(time.Minute)))
			x.options.ReadTimeout = o.ReadTimeout
			x.options.WriteTimeout = o.WriteTimeout
			x.say("+OK\r\n")
			_, err := x.do(scripted.Echo("c"))
			require.NoError(t, err)

			time.Sleep(time.Hour)
			x.say("x")
			_, err = x.client.Read(make([]byte, 1))
			require.Equal(t, o.ReadTimeout > 0, err == nil, "%+v", o)
			_, err = x.client.Write([]byte("x"))
			require.Equal(t, o.WriteTimeout > 0, err == nil, "%+v", o)
		})
	}
}

// WriteTimeout applies to each 256 KiB of a request, and the fate counts the bytes of all of them.
func TestExchangeWritesInPieces(t *testing.T) {
	const piece = 256 << 10
	for _, c := range []struct {
		perSecond, cutAt int
		fate             carry.Fate
		want             error
	}{
		{piece, -1, carry.Answered, nil},
		{piece - 2, -1, carry.NotSent, os.ErrDeadlineExceeded},
		{piece, piece + 10, carry.NotSent, syscall.EPIPE},
		{piece, piece + 11, carry.MaybeExecuted, syscall.EPIPE},
	} {
		exchangeBubble(t, func(t *testing.T, x *exchangeRig) {
			x.options.WriteTimeout = 1500 * ms
			x.client.Out().SetBuffer(-1)
			x.client.Out().CutAt(int64(c.cutAt), memnet.Cut{})
			x.say("+OK\r\n")
			for i := range 2 {
				time.AfterFunc(time.Duration(i+1)*time.Second, func() { _, _ = io.ReadFull(x.server, make([]byte, c.perSecond)) })
			}

			fate, err := x.do(&preambleCmd{lineCmd{request: strings.Repeat("x", 2*piece)}, piece + 10})
			require.ErrorIs(t, err, c.want, "%+v", c)
			require.Equal(t, c.fate, fate, "%+v", c)
		})
	}
}

// faultyConn is a connection whose methods a test can replace.
type faultyConn struct {
	*memnet.Conn
	read, write                 func(b []byte) (int, error)
	readDeadline, writeDeadline func(time.Time) error
}

func (c *faultyConn) Read(b []byte) (int, error) {
	if c.read != nil {
		return c.read(b)
	}
	return c.Conn.Read(b)
}

func (c *faultyConn) Write(b []byte) (int, error) {
	if c.write != nil {
		return c.write(b)
	}
	return c.Conn.Write(b)
}

func (c *faultyConn) SetReadDeadline(t time.Time) error {
	if c.readDeadline != nil {
		return c.readDeadline(t)
	}
	return c.Conn.SetReadDeadline(t)
}

func (c *faultyConn) SetWriteDeadline(t time.Time) error {
	if c.writeDeadline != nil {
		return c.writeDeadline(t)
	}
	return c.Conn.SetWriteDeadline(t)
}

// A connection that misbehaves is not used again, and its command gets the cautious fate.
func TestExchangeOnAFaultyConnection(t *testing.T) {
	returns := func(n int, err error) func([]byte) (int, error) {
		return func([]byte) (int, error) { return n, err }
	}
	fails := func(time.Time) error { return errors.ErrUnsupported }
	cannotClear := func(at time.Time) error {
		if at.IsZero() {
			return errors.ErrUnsupported
		}
		return nil
	}

	for name, c := range map[string]struct {
		conn faultyConn
		fate carry.Fate
		want error
	}{
		"negative count":       {faultyConn{write: returns(-1, io.EOF)}, carry.MaybeExecuted, io.ErrShortWrite},
		"excessive count":      {faultyConn{write: returns(1000, io.EOF)}, carry.MaybeExecuted, io.ErrShortWrite},
		"short count":          {faultyConn{write: returns(1, nil)}, carry.MaybeExecuted, io.ErrShortWrite},
		"error after all":      {faultyConn{write: returns(2, io.EOF)}, carry.MaybeExecuted, io.EOF},
		"panic in Write":       {faultyConn{write: func([]byte) (int, error) { panic(io.EOF) }}, carry.MaybeExecuted, io.EOF},
		"no write deadline":    {faultyConn{writeDeadline: fails}, carry.NotSent, errors.ErrUnsupported},
		"no read deadline":     {faultyConn{readDeadline: fails}, carry.MaybeExecuted, errors.ErrUnsupported},
		"foreign timeout":      {faultyConn{read: returns(0, os.ErrDeadlineExceeded)}, carry.MaybeExecuted, os.ErrDeadlineExceeded},
		"read deadline stays":  {faultyConn{readDeadline: cannotClear}, carry.Answered, nil},
		"write deadline stays": {faultyConn{writeDeadline: cannotClear}, carry.Answered, nil},
	} {
		t.Run(name, func(t *testing.T) {
			exchangeBubble(t, func(t *testing.T, x *exchangeRig) {
				c.conn.Conn = x.client
				x.wrap(&c.conn)
				x.options.ReadTimeout = time.Second
				x.options.WriteTimeout = time.Second
				x.say("+OK\r\n")

				fate, err := x.do(&lineCmd{request: "a\n"})
				require.ErrorIs(t, err, c.want)
				require.Equal(t, c.fate, fate)
				require.True(t, x.conn.Broken())
			})
		})
	}
}

// io.Reader allows a Read to return nothing without an error, or its last bytes with one.
func TestExchangeAcceptsUnusualReads(t *testing.T) {
	exchangeBubble(t, func(t *testing.T, x *exchangeRig) {
		input := iotest.DataErrReader(strings.NewReader("+OK\r\n"))
		reads := 0
		x.wrap(&faultyConn{Conn: x.client, read: func(b []byte) (int, error) {
			reads++
			if reads == 1 {
				return 0, nil
			}
			return input.Read(b)
		}})

		_, err := x.do(scripted.Echo("c"))
		require.NoError(t, err)
	})
}

// fixedLength is a protocol that reports the same length for every frame.
type fixedLength int

func (fixedLength) Verdict([]byte, bool) fdengine.Verdict { return fdengine.Verdict{} }

func (n fixedLength) Next([]byte) (int, int, fdengine.Kind, error) {
	return int(n), 0, fdengine.KindReply, nil
}

func TestExchangeReportsABadFrameLength(t *testing.T) {
	for _, n := range []fixedLength{-1, 3} {
		exchangeBubble(t, func(t *testing.T, x *exchangeRig) {
			x.options.Protocol = n
			x.say("ab")
			fate, err := x.do(scripted.Echo("c"))
			require.ErrorAs(t, err, new(*fdengine.FramingError))
			require.Equal(t, carry.MaybeExecuted, fate)
		})
	}
}

// Bytes from before the request are no reply to it, however large. Each frame of them has its own
// ReadTimeout.
func TestExchangeTakesNoEarlierFrameForItsReply(t *testing.T) {
	exchangeBubble(t, func(t *testing.T, x *exchangeRig) {
		x.options.MaxFrame = 10
		x.conn.Unread = []byte("$100\r\n")
		fate, err := x.do(scripted.Echo("c"))
		require.ErrorIs(t, err, fdengine.ErrTooLarge)
		require.Equal(t, carry.NotSent, fate)
	})

	exchangeBubble(t, func(t *testing.T, x *exchangeRig) {
		x.options = fdengine.ExchangeOptions{Protocol: lineFrames{}, ReadTimeout: time.Second}
		x.conn.Unread = []byte(">a")
		for i, text := range []string{"\n>b", "\n", "reply\n"} {
			time.AfterFunc(time.Duration(i+1)*900*ms, func() { x.say(text) })
		}
		_, err := x.do(&lineCmd{request: "c\n"})
		require.NoError(t, err)
	})
}

// The progress of one frame does not count against the next.
func TestExchangeMeasuresProgressPerFrame(t *testing.T) {
	exchangeBubble(t, func(t *testing.T, x *exchangeRig) {
		x.options = fdengine.ExchangeOptions{Protocol: lineFrames{}, ReadTimeout: time.Second}
		piece := strings.Repeat("x", 16<<10)
		for i, text := range []string{piece, "\n", piece, "\n"} {
			time.AfterFunc(time.Duration(i+1)*900*ms, func() { x.say(text) })
		}
		_, err := x.do(&lineCmd{spec: fdengine.Spec{Frames: 2}})
		require.NoError(t, err)
	})
}

// A context closes the connection only if it ends during the exchange.
func TestExchangeWatchesItsContextOnlyDuringTheCall(t *testing.T) {
	for _, when := range []string{"in OnFrame", "in DecodeReply", "after the call", "after a Goexit"} {
		exchangeBubble(t, func(t *testing.T, x *exchangeRig) {
			ctx, cancel := context.WithCancel(bg)
			defer cancel()
			cmd := scripted.Echo("c")
			switch when {
			case "in OnFrame":
				x.options.OnFrame = func([]byte) error { cancel(); return nil }
			case "in DecodeReply":
				cmd.OnDecode = func(fdengine.Reply) { cancel() }
			case "after a Goexit":
				x.options.OnFrame = func([]byte) error { runtime.Goexit(); return nil }
			}

			x.say("+OK\r\n")
			go func() {
				fate, err := fdengine.Exchange(ctx, x.conn, cmd, x.options)
				assert.NoError(t, err, when)
				assert.Equal(t, carry.Answered, fate, when)
			}()
			synctest.Wait()
			cancel()
			synctest.Wait()

			require.Equal(t, when == "in OnFrame", x.client.Closed(), when)
			require.Equal(t, when == "in OnFrame" || when == "after a Goexit", x.conn.Broken(), when)
		})
	}
}
