package beanstalkd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/pool"
	"github.com/fdengine/fullduplex/proto/beanstalk"
)

// errUnsolicited means that the server sent more replies than there were commands, so replies can no
// longer be matched to commands.
var errUnsolicited = errors.New("beanstalkd: unsolicited reply from server")

// handshake returns the pool's Handshake function, which sets the used tube and the watched tubes.
// A final list-tube-used verifies that the server responds and that the `use` took effect. All
// commands are pipelined. The watched function is called at each dial and returns the tubes to
// watch; if it is nil, the server's default watch list stays.
func handshake(tube string, watched func() []string) func(context.Context, *pool.Dial) error {
	return func(ctx context.Context, d *pool.Dial) error {
		cmds := []*Cmd{ofTube("use", tube)}
		if watched != nil {
			tubes := watched()
			for _, t := range tubes {
				cmds = append(cmds, ofTube("watch", t))
			}
			if !slices.Contains(tubes, "default") {
				cmds = append(cmds, ofTube("ignore", "default"))
			}
		}
		used := ListTubeUsed()
		err := (&setup{cmds: append(cmds, used)}).run(ctx, d.Conn)
		if err == nil && (string(used.text) != tube || len(d.Conn.Unread) > 0) {
			err = errUnsolicited
		}
		d.Conn.Unread = nil
		return err
	}
}

// setup combines the commands of a handshake into one fdengine.Command. Its check method decodes
// their replies.
type setup struct {
	cmds     []*Cmd
	answered int
}

func (s *setup) Spec() fdengine.Spec            { return fdengine.Spec{Frames: len(s.cmds)} }
func (*setup) DecodeReply(fdengine.Reply) error { return nil }

func (s *setup) AppendRequest(dst []byte) (_ []byte, err error) {
	for _, c := range s.cmds {
		if dst, err = c.AppendRequest(dst); err != nil {
			return dst, pool.Permanent(err)
		}
	}
	return dst, nil
}

// check decodes the next reply of the handshake. It marks an error reply as pool.Permanent if a new
// connection would get the same reply.
func (s *setup) check(frame []byte) error {
	err := s.cmds[s.answered].DecodeReply(fdengine.Reply{Frame: frame})
	switch {
	case err == nil:
		s.answered++
	case errors.Is(err, refused(beanstalk.BadFormat)), errors.Is(err, refused(beanstalk.UnknownCommand)):
		return pool.Permanent(err)
	}
	return err
}

// run sends the commands and checks their replies.
func (s *setup) run(ctx context.Context, conn *pool.Conn) error {
	// Handshake replies have no body.
	framing := &protocol{scan: beanstalk.NewScanner(beanstalk.Limits{Body: 1})}
	_, err := fdengine.Exchange(ctx, conn, s, fdengine.ExchangeOptions{Protocol: framing, OnFrame: s.check})
	malformed, ok := errors.AsType[*beanstalk.ProtocolError](err)
	switch {
	case err == nil || s.answered == len(s.cmds):
		return err
	case ok && s.answered == 0:
		return fmt.Errorf("%w: %w", pool.ErrForeign, malformed)
	}
	return fmt.Errorf("%s: %w", s.cmds[s.answered].name, err)
}

// receive reads from r until buf starts with a complete reply, and returns the extended buffer and
// the reply's length n. It only appends to buf.
func receive(r io.Reader, scan *beanstalk.Scanner, buf []byte) (all []byte, n int, err error) {
	for {
		if n, _, _, err = scan.Next(buf); err != nil || n > 0 {
			return buf, n, err
		}
		buf = slices.Grow(buf, 4096)
		m, err := r.Read(buf[len(buf):cap(buf)])
		buf = buf[:len(buf)+m]
		if m == 0 && err != nil {
			return buf, 0, err
		}
	}
}
