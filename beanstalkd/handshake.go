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

// errSurplus says that a server said more than it was asked: which reply belongs to which command is
// not known then.
var errSurplus = errors.New("beanstalkd: unsolicited reply from server")

// handshake returns the Handshake of a pool, which sets a session up: which tube is used, which are
// watched, and list-tube-used as proof that the server serves and that the first was done. All of it
// goes out at once. watched is asked at each dial; nil leaves the server's.
func handshake(tube string, watched func() []string) func(context.Context, *pool.Dial) error {
	return func(_ context.Context, d *pool.Dial) error {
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
		rest, err := exchangeAll(d.Conn, append(cmds, used))
		if err == nil && (string(used.text) != tube || len(rest) > 0) {
			return errSurplus
		}
		return err
	}
}

// exchangeAll sends cmds and reads their replies, and returns what came behind them. A refusal that the
// same words would get again is marked pool.Permanent.
func exchangeAll(conn io.ReadWriter, cmds []*Cmd) (rest []byte, err error) {
	var req []byte
	for _, c := range cmds {
		if req, err = c.AppendRequest(req); err != nil {
			return nil, pool.Permanent(err)
		}
	}
	if _, err := conn.Write(req); err != nil {
		return nil, err
	}
	scan := beanstalk.NewScanner(beanstalk.Limits{Body: 1}) // none of the replies has one
	for i, c := range cmds {
		var n int
		rest, n, err = receive(conn, scan, rest)
		if i == 0 && errors.As(err, new(*beanstalk.ProtocolError)) {
			return nil, fmt.Errorf("%w: %w", pool.ErrForeign, err)
		}
		if err == nil {
			err = c.DecodeReply(fdengine.Reply{Frame: rest[:n]})
		}
		if err != nil {
			err = fmt.Errorf("%s: %w", c.name, err)
			if errors.Is(err, refused(beanstalk.BadFormat)) || errors.Is(err, refused(beanstalk.UnknownCommand)) {
				err = pool.Permanent(err)
			}
			return nil, err
		}
		rest = rest[n:]
	}
	return rest, nil
}

// receive reads until buf begins with a whole reply of n bytes. It never writes over what buf held.
func receive(r io.Reader, scan *beanstalk.Scanner, buf []byte) (all []byte, n int, err error) {
	for {
		if n, _, _, err = scan.Next(buf); err != nil || n > 0 {
			return buf, n, err
		}
		buf = slices.Grow(buf, 4096)
		m, err := r.Read(buf[len(buf):cap(buf)])
		if buf = buf[:len(buf)+m]; m == 0 && err != nil {
			return buf, 0, err
		}
	}
}
