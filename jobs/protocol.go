package jobs

import (
	"errors"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/jobs/wire"
	"github.com/fdengine/fullduplex/proto/resp"
)

// protocol implements fdengine.Protocol for jobd. It splits one session's input into replies and
// classifies error replies.
type protocol struct {
	scanner *resp.Scanner
	waitLog *waitLog // gets the refusals that are retried on the same connection; may be nil
}

func newProtocol(log *waitLog) fdengine.Protocol {
	return protocol{resp.NewScanner(resp.Limits{}), log}
}

// Next implements fdengine.Protocol.
func (p protocol) Next(buf []byte) (n, need int, kind fdengine.Kind, err error) {
	n, need, k, err := p.scanner.Next(buf)
	switch {
	case k == resp.Push:
		kind = fdengine.KindPush
	case n > 0 && k == resp.Refusal:
		if _, answer := classify(buf[:n]); !answer {
			kind = fdengine.KindRefusal
		}
	}
	return n, need, kind, err
}

// Verdict implements fdengine.Protocol.
func (p protocol) Verdict(frame []byte, _ bool) fdengine.Verdict {
	v, _ := classify(frame)
	if p.waitLog != nil && v.Then == fdengine.RetryHere && v.Conn == fdengine.Keep {
		p.waitLog.log(wire.ReadOK(frame))
	}
	return v
}

// classify returns the engine's verdict on an error reply. answer is true if the error is the
// command's final result, which needs neither a retry nor a new connection.
func classify(frame []byte) (v fdengine.Verdict, answer bool) {
	r, _ := errors.AsType[*wire.Refusal](wire.ReadOK(frame))
	switch {
	case r == nil:
	case r.Word.NotHere():
		return fdengine.Verdict{Then: fdengine.RetryHere, Ran: fdengine.RanNo, Conn: fdengine.Retire, After: r.Retry, Err: r}, false
	case r.Word.Later():
		return fdengine.Verdict{Then: fdengine.RetryHere, Ran: fdengine.RanNo, After: r.Retry}, false
	case r.Word == wire.Uncertain:
		return fdengine.Verdict{Then: fdengine.RetryHere, Conn: fdengine.Retire, Err: r}, false
	case r.Word == wire.NotJoined:
		return fdengine.Verdict{Conn: fdengine.Retire, Err: r}, false // reconnect, since the handshake registers the client as a member again
	}
	return fdengine.Verdict{}, true
}
