package redis

import (
	"errors"
	"fmt"
	"iter"
	"slices"

	"github.com/fdengine/fullduplex/carry"
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/proto/resp"
)

// Request is what the class table says of a command in the form of the wire, for who passes on the
// commands of others.
type Request struct {
	Frame  []byte // the request itself
	Name   string // in capitals, with its subcommand as in CLIENT|ID; empty: it is not in the table
	Class  carry.Class
	Opaque bool // its reply may be the words of user code, as fdengine.Spec says
	Shares bool // it may share a connection with the commands of others
	Blocks bool // it may not, for no other reason than that the server may hold its reply
	Spread bool // in a cluster only Client.Do routes it correctly; it may concern several nodes
	Writes bool // it may modify data: a write, a script that is not read-only, or an unknown command

	args  args
	entry *entry
}

// Key is what Cmd.Key returns. The bytes are a part of Frame.
func (r *Request) Key() (key []byte, ok bool) {
	if r.entry == nil {
		return nil, false
	}
	return r.entry.firstKey(&r.args)
}

// Keys yields what Cmd.Keys does. The bytes are a part of Frame.
func (r *Request) Keys() iter.Seq[[]byte] {
	return func(yield func([]byte) bool) {
		if r.entry != nil {
			r.entry.eachKey(&r.args, false, yield)
		}
	}
}

// Cmd makes a command of the request. Frame belongs to it.
func (r *Request) Cmd() *Cmd { return &Cmd{args: r.args} }

// JudgeAll is the verdict on the replies to n requests that went out as one command, or are a transaction
// from MULTI to EXEC: that on the refusal, where none of them has run, and else that the replies are the answer.
func JudgeAll(replies []byte, n int, tx bool) fdengine.Verdict {
	if tx {
		return (&Tx{cmds: make([]*Cmd, n-2)}).Verdict(replies, false)
	}
	v := judge(errorOf(replies), "")
	if v.Then == fdengine.Deliver {
		return v
	}
	all, err := rest(resp.NewReader(replies))
	if err != nil || slices.ContainsFunc(all, func(reply []byte) bool { return errorOf(reply) == nil }) {
		return fdengine.Verdict{Conn: v.Conn, Err: v.Err}
	}
	return v
}

var errNotArray = errors.New("a request is an array of one or more bulk strings")

// largestBulk is the largest argument in bytes that servers take by default.
const largestBulk = 512 << 20

// ParseRequest looks for one request at the start of buf, of which the result is a part. need is its length;
// where that is more than buf has, the request is not whole, and need the least that it can be. It does not
// allocate.
func ParseRequest(buf []byte) (r Request, need int, err error) {
	n, at, err := header(buf, 0, '*')
	if at == 0 {
		return r, len(buf) + 1, err
	}
	if n < 1 {
		return r, 0, errNotArray
	}
	a := args{n: int32(n), worded: true}
	first := at
	for left := n - 1; left >= 0; left-- {
		size, from, err := header(buf, at, '$')
		if from == 0 {
			return r, len(buf) + 1 + left, err
		}
		if size > largestBulk {
			return r, 0, fmt.Errorf("an argument of %d bytes, the limit is %d", size, largestBulk)
		}
		if at = from + size + 2; at > len(buf) {
			return r, at + left, nil
		}
	}
	a.enc = buf[first:at:at]
	e, word := lookup(&a)
	r = Request{Frame: buf[:at:at], Name: word, args: a}
	r.setEntry(e)
	return r, at, nil
}

func (r *Request) setEntry(e *entry) {
	r.entry, r.Class, r.Opaque, r.Writes = e, e.class, e.script || !e.known, e.writes
	r.Shares, r.Blocks = e.why == shares, e.why == blocks
	r.Spread = e.scope != oneMaster || e.unchecked || !e.known
}

// header reads the number behind kind at buf[at:], of up to 9 digits, and says where it ends; 0: it is not whole, or
// there is no such thing.
func header(buf []byte, at int, kind byte) (n, end int, err error) {
	if at == len(buf) {
		return 0, 0, nil
	}
	if buf[at] != kind {
		return 0, 0, errNotArray
	}
	for i := at + 1; i < len(buf); i++ {
		switch c := buf[i]; {
		case '0' <= c && c <= '9' && i < at+10:
			n = n*10 + int(c-'0')
		case c != '\r' || i == at+1:
			return 0, 0, errNotArray
		case i+1 == len(buf):
			return 0, 0, nil
		case buf[i+1] != '\n':
			return 0, 0, errNotArray
		default:
			return n, i + 2, nil
		}
	}
	return 0, 0, nil
}
