package scripted

import (
	"errors"
	"strconv"
	"strings"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/proto/resp"
)

// Protocol is an fdengine.Protocol for RESP2 and RESP3 frames. See [Protocol.Verdict] for its error
// handling.
type Protocol struct{ scan *resp.Scanner }

// NewProtocol returns a new Protocol. It can be used as fdengine.Options.Protocol.
func NewProtocol() fdengine.Protocol { return new(Protocol) }

// Next finds one frame; see fdengine.Protocol.
func (p *Protocol) Next(buf []byte) (n, need int, kind fdengine.Kind, err error) {
	if p.scan == nil {
		p.scan = resp.NewScanner(resp.Limits{})
	}
	n, need, k, err := p.scan.Next(buf)
	return n, need, [...]fdengine.Kind{resp.Reply: fdengine.KindReply, resp.Refusal: fdengine.KindRefusal, resp.Push: fdengine.KindPush}[k], err
}

// Verdict classifies an error reply by its first word:
//
//   - LOADING, TRYAGAIN, BUSY, CLUSTERDOWN, MASTERDOWN, NOREPLICAS: not executed; retry on this
//     server.
//   - READONLY: not executed; retry on this server and retire the connection.
//   - MOVED slot addr, ASK slot addr, REDIRECT [term=n] addr: not executed; reroute to addr.
//   - ERR Protocol error: cut the connection.
//
// Other replies are delivered to the caller. A word retry=ms anywhere in the line sets
// Verdict.After.
func (p *Protocol) Verdict(frame []byte, maybe bool) fdengine.Verdict {
	var refusal *ServerError
	if _, _, err := decode(frame); errors.As(err, &refusal) {
		return Judge(refusal.Line)
	}
	return fdengine.Verdict{}
}

// Judge returns the verdict for an error line, given without '-' and CRLF.
func Judge(line string) (v fdengine.Verdict) {
	fields := strings.Fields(line)
	if len(fields) == 0 {
		return v
	}
	switch fields[0] {
	case "LOADING", "TRYAGAIN", "BUSY", "CLUSTERDOWN", "MASTERDOWN", "NOREPLICAS":
		v.Then, v.Ran = fdengine.RetryHere, fdengine.RanNo
	case "READONLY":
		v.Then = fdengine.RetryHere
		v.Ran = fdengine.RanNo
		v.Conn = fdengine.Retire
	case "MOVED", "ASK", "REDIRECT":
		v.Then, v.Ran = fdengine.Reroute, fdengine.RanNo
		if fields[0] == "ASK" {
			v.Hint.Prefix, v.Hint.Frames = AppendRequest(nil, "ASKING"), 1
		}
	case "ERR":
		if strings.HasPrefix(line, "ERR Protocol error") {
			v.Conn = fdengine.Cut
		}
	}
	for _, f := range fields[1:] {
		key, value, assigned := strings.Cut(f, "=")
		switch {
		case assigned && key == "retry":
			v.After = millis(value)
		case assigned && key == "term":
			v.Hint.Term, _ = strconv.ParseUint(value, 10, 64)
		case v.Then == fdengine.Reroute && strings.Contains(f, ":"):
			v.Hint.Addr = f
		}
	}
	return v
}
