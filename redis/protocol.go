package redis

import (
	"net"
	"strconv"
	"strings"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/proto/resp"
)

// protocol frames and judges the replies of one session. It belongs to the reader of that session.
type protocol struct {
	scan     *resp.Scanner
	host     string // of the server, for redirects that name only a port
	answered bool   // a reply has been seen
	follows  bool   // a new connection follows REDIRECT, so no Rerouter is needed
	watcher  replyWatcher
}

// NewProtocol returns what Options.Protocol of an engine returns, for the server at addr.
func NewProtocol(addr string) fdengine.Protocol { return newProtocol(addr, resp.Limits{}) }

func newProtocol(addr string, limits resp.Limits) *protocol {
	host, _, _ := net.SplitHostPort(addr) // empty when it has none
	return &protocol{scan: resp.NewScanner(limits), host: host}
}

// Next implements fdengine.Protocol. A server that is full answers the connection, not a command:
// its message as first reply ends the session and is paired with nothing.
func (p *protocol) Next(buf []byte) (n, need int, kind fdengine.Kind, err error) {
	n, need, k, err := p.scan.Next(buf)
	switch {
	case err != nil:
		return 0, 0, 0, err
	case k == resp.Push:
		return n, need, fdengine.KindPush, nil // said also while it is not whole
	case n == 0:
		return 0, need, 0, nil
	}
	p.watcher.observe(buf[:n], k)
	first := !p.answered
	p.answered = true
	if k != resp.Refusal {
		return n, 0, fdengine.KindReply, nil
	}
	if first {
		if e := errorOf(buf[:n]); e != nil && e.Code == "ERR" && hasPrefixFold(e.Message, maxClients) {
			return 0, 0, 0, errMaxClients
		}
	}
	return n, 0, fdengine.KindRefusal, nil
}

// Verdict implements fdengine.Protocol by the table of refusals.
func (p *protocol) Verdict(frame []byte, maybe bool) fdengine.Verdict {
	e := errorOf(frame)
	if e != nil && e.Code == "REDIRECT" && !p.follows {
		v := redirect
		v.Hint.Addr = redirectAddr(e.Message, p.host)
		return v
	}
	return judge(e, p.host)
}

// errorOf returns the error that a whole frame is, attributes aside; nil when it is no error.
func errorOf(frame []byte) *ServerError {
	if len(frame) == 0 || strings.IndexByte("-!|", frame[0]) < 0 {
		return nil
	}
	r := resp.NewReader(frame)
	_, err := r.Bytes()
	e, _ := own(err).(*ServerError)
	return e
}

// refusal is one row of the table of error replies: how a code, and where needed a part of the
// message, is recognised, and what it means on a connection to one server.
type refusal struct {
	code string           // exact
	text string           // prefix of the message, in any letter case; empty: any
	v    fdengine.Verdict // Hint and Err are filled in by judge
}

// refusals are what is not simply the answer of its command; the first row that fits decides. Not
// in it, so delivered with the connection kept: caller errors (WRONGTYPE, CROSSSLOT, ERR and
// unknown codes), EXECABORT outside a Tx, NOSCRIPT, NOPERM, WRONGPASS, MISCONF and OOM. The last
// two stay until someone repairs the server: how long to try again is the caller's decision.
var refusals = []refusal{
	{code: "LOADING", v: notHere},
	{code: "MASTERDOWN", v: notHere},
	{code: "READONLY", text: "Can not run script", v: fdengine.Verdict{Then: fdengine.RetryHere, Conn: fdengine.Retire}},
	{code: "READONLY", v: notHere},
	{code: "ERR", text: "READONLY", v: notHere}, // as some proxies word it
	{code: "BUSY", v: later},
	{code: "TRYAGAIN", v: later},
	{code: "CLUSTERDOWN", v: later},
	{code: "NOREPLICAS", v: later},
	{code: "UNBLOCKED", text: "client unblocked via", v: fdengine.Verdict{Ran: fdengine.RanNo}},
	{code: "UNBLOCKED", text: "the stream key no longer exists", v: later}, // deleted, or migrated
	{code: "UNBLOCKED", v: notHere},
	{code: "MOVED", v: redirect},
	{code: "ASK", v: redirect},
	{code: "REDIRECT", v: notHere}, // the next dial finds the primary
	{code: "NOAUTH", v: fdengine.Verdict{Ran: fdengine.RanNo, Conn: fdengine.Retire}},
	{code: "ERR", text: "Protocol error", v: fdengine.Verdict{Ran: fdengine.RanNo, Conn: fdengine.Cut}},
	{code: "ERR", text: maxClients, v: fdengine.Verdict{Ran: fdengine.RanNo, Conn: fdengine.Cut}},
}

var (
	// The server said no before it ran anything, and will say yes later.
	later = fdengine.Verdict{Then: fdengine.RetryHere, Ran: fdengine.RanNo}
	// The same, but this connection leads to a server that is not, or not yet, the one to ask.
	notHere  = fdengine.Verdict{Then: fdengine.RetryHere, Ran: fdengine.RanNo, Conn: fdengine.Retire}
	redirect = fdengine.Verdict{Then: fdengine.Reroute, Ran: fdengine.RanNo}
)

const askingRequest = "*1\r\n$6\r\nASKING\r\n"

// maxClients comes instead of the first reply when the server accepts no more connections.
const maxClients = "max number of clients reached"

// judge finds the verdict on an error reply or nil. host completes a redirect that has only a port.
func judge(e *ServerError, host string) fdengine.Verdict {
	if e == nil {
		return fdengine.Verdict{}
	}
	for _, row := range refusals {
		if row.code != e.Code || !hasPrefixFold(e.Message, row.text) {
			continue
		}
		v := row.v
		if v.Then == fdengine.Reroute {
			v.Hint.Addr = redirectAddr(e.Message, host)
			if e.Code == "ASK" { // this must go before the command there
				v.Hint.Prefix, v.Hint.Frames = []byte(askingRequest), 1
			}
		}
		// A command inside a script or function was refused: what that did before has taken effect.
		// Servers since 7.0 add the place to the error.
		if v.Then != fdengine.Deliver && (strings.Contains(e.Message, " script: ") || strings.Contains(e.Message, "@user_")) {
			v.Ran = fdengine.RanMaybe
		}
		if v.Conn != fdengine.Keep {
			v.Err = e
		}
		return v
	}
	// Older ones put words of their own around it.
	if _, in, ok := strings.Cut(e.Message, ": -"); ok && e.Code == "ERR" && hasPrefixFold(e.Message, "Error running script") {
		if v := judge(newServerError(resp.Error(in)), host); v.Then == fdengine.RetryHere {
			v.Ran = fdengine.RanMaybe
			return v
		}
	}
	return fdengine.Verdict{}
}

func hasPrefixFold(s, prefix string) bool {
	return len(s) >= len(prefix) && strings.EqualFold(s[:len(prefix)], prefix)
}

// redirectAddr reads host:port from the last word of a redirect. The port follows the last colon,
// so bare IPv6 addresses work; an empty host means the host that answered, which may be unknown
// here. The result is empty when the message names no usable address.
func redirectAddr(message, host string) string {
	word := message[strings.LastIndexByte(message, ' ')+1:]
	i := strings.LastIndexByte(word, ':')
	if i < 0 {
		return ""
	}
	if port, err := strconv.ParseUint(word[i+1:], 10, 16); err != nil || port == 0 {
		return ""
	}
	if i > 0 {
		host = strings.TrimSuffix(strings.TrimPrefix(word[:i], "["), "]")
	}
	if host == "?" || len(host) > 255 {
		return ""
	}
	return net.JoinHostPort(host, word[i+1:])
}
