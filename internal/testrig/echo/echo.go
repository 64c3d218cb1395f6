// Package echo is a minimal protocol and server for measuring the engine. A frame is a 32-bit length
// and that many bytes; the reply equals the request. Neither side allocates per command.
package echo

import (
	"bytes"
	"encoding/binary"
	"errors"
	"net"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/fdengine/fullduplex/fdengine"
)

// Header is the size of a frame's length prefix.
const Header = 4

// Cmd sends Value and checks the reply. It is never modified, so one Cmd may be used by many
// concurrent calls.
type Cmd struct{ Value []byte }

// Spec marks the command as safe to replay.
func (*Cmd) Spec() fdengine.Spec { return fdengine.Spec{Class: fdengine.Replay} }

// AppendRequest implements fdengine.Command.
func (c *Cmd) AppendRequest(dst []byte) ([]byte, error) {
	return append(binary.BigEndian.AppendUint32(dst, uint32(len(c.Value))), c.Value...), nil
}

// DecodeReply implements fdengine.Command.
func (c *Cmd) DecodeReply(r fdengine.Reply) error {
	if !bytes.Equal(r.Frame[Header:], c.Value) {
		return errors.New("echo: wrong reply")
	}
	return nil
}

type protocol struct{}

// NewProtocol returns the echo protocol. It can be used as fdengine.Options.Protocol.
func NewProtocol() fdengine.Protocol { return protocol{} }

func (protocol) Next(buf []byte) (n, need int, kind fdengine.Kind, err error) {
	n = frameSize(buf)
	if n > len(buf) {
		return 0, n, fdengine.KindReply, nil
	}
	return n, 0, fdengine.KindReply, nil
}

func (protocol) Verdict([]byte, bool) fdengine.Verdict { return fdengine.Verdict{} }

// frameSize returns the size of the frame at the start of buf. The result exceeds len(buf) if the
// frame is incomplete.
func frameSize(buf []byte) int {
	if len(buf) < Header {
		return Header
	}
	return Header + int(binary.BigEndian.Uint32(buf))
}

// Server echoes frames on a loopback port.
type Server struct {
	listener net.Listener
	drop     atomic.Int64
}

// Start runs a server until the test ends. Clients must have closed their connections by then.
func Start(tb testing.TB) *Server {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		tb.Fatal(err)
	}
	s := &Server{listener: l}
	var running sync.WaitGroup
	running.Go(func() {
		for {
			c, err := l.Accept()
			if err != nil {
				return
			}
			running.Go(func() { s.serve(c) })
		}
	})
	tb.Cleanup(func() {
		_ = l.Close()
		running.Wait()
	})
	return s
}

// Addr is the server's host and port.
func (s *Server) Addr() string { return s.listener.Addr().String() }

// Drop leaves the next n requests unanswered and then closes their connection.
func (s *Server) Drop(n int) { s.drop.Store(int64(n)) }

func (s *Server) serve(c net.Conn) {
	defer c.Close()
	buf := make([]byte, 64<<10)
	for held := 0; ; {
		n, err := c.Read(buf[held:])
		if err != nil {
			return
		}
		held += n
		end, frames := 0, int64(0)
		for ; end+frameSize(buf[end:held]) <= held; frames++ {
			end += frameSize(buf[end:held])
		}
		switch {
		case frames == 0:
			buf = append(buf, make([]byte, max(frameSize(buf[:held])-len(buf), 0))...)
			continue
		case s.drop.Load() <= 0:
			if _, err := c.Write(buf[:end]); err != nil {
				return
			}
		case s.drop.Add(-frames) <= 0:
			return
		}
		held = copy(buf, buf[end:held])
	}
}
