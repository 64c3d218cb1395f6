package redis

import (
	"bytes"
	"errors"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/proto/resp"
)

// trackingProtocol frames a connection with CLIENT TRACKING. Redis 6 writes the invalidations that a
// transaction causes between the elements of EXEC's reply. Next moves each one in front of the reply,
// in place, and returns it as a frame of its own.
type trackingProtocol struct {
	*protocol
	limits resp.Limits
}

// tracking wraps the result of Options.engine's Protocol.
func (o Options) tracking(plain func() fdengine.Protocol) func() fdengine.Protocol {
	return func() fdengine.Protocol { return &trackingProtocol{plain().(*protocol), o.limits()} }
}

// Next implements fdengine.Protocol.
func (p *trackingProtocol) Next(buf []byte) (n, need int, kind fdengine.Kind, err error) {
	n, need, kind, err = p.protocol.Next(buf)
	nested, ok := errors.AsType[*resp.ProtocolError](err)
	if !ok || nested.Type != resp.TypePush || buf[0] != byte(resp.TypeArray) {
		return n, need, kind, err
	}
	at, scan := nested.Offset, resp.NewScanner(p.limits)
	if n, need, _, err = scan.Next(buf[at:]); n == 0 { // the failed scanner reports the same offset again
		return 0, at + need, fdengine.KindReply, err
	}
	push := bytes.Clone(buf[at : at+n])
	copy(buf[n:], buf[:at])
	copy(buf, push)
	p.scan = scan
	return n, 0, fdengine.KindPush, nil
}
