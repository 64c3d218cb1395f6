package redis

import (
	"iter"
	"slices"

	"github.com/fdengine/fullduplex/carry"
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/proto/resp"
	"github.com/fdengine/fullduplex/redis/internal/command"
)

// Request describes a command in wire format, for proxies that forward the commands of others.
type Request struct {
	Frame  []byte // the encoded request
	Name   string // upper case, with the subcommand as in CLIENT|ID; empty if not in the built-in table
	Class  carry.Class
	Opaque bool // it is a script or an unknown command, which may return any error after writing
	Shares bool // the command may run on a shared connection
	Blocks bool // the command needs a dedicated connection, but only because it may block
	Spread bool // the command may concern several cluster nodes; only Client.Do routes it correctly
	Writes bool // it may modify data: a write, a script that is not read-only, or an unknown command

	args  command.Args
	entry *command.Entry
}

// Key returns the first key of the request, like [Cmd.Key]. The bytes alias Frame.
func (r *Request) Key() (key []byte, ok bool) {
	if r.entry == nil {
		return nil, false
	}
	return r.entry.FirstKey(&r.args)
}

// Keys yields all keys of the request, like [Cmd.Keys]. The bytes alias Frame.
func (r *Request) Keys() iter.Seq[[]byte] {
	return func(yield func([]byte) bool) {
		if r.entry != nil {
			r.entry.EachKey(&r.args, false, yield)
		}
	}
}

// Cmd converts the request to a Cmd, which takes ownership of Frame.
func (r *Request) Cmd() *Cmd { return &Cmd{args: r.args} }

// JudgeAll returns the verdict on the replies to n requests that were sent as one command. If tx is
// set, the requests are a transaction from MULTI to EXEC. A refusal leads to a retry only if none
// of the requests ran.
func JudgeAll(replies []byte, n int, tx bool) fdengine.Verdict {
	if tx {
		return (&Tx{cmds: make([]*Cmd, n-2)}).Verdict(replies, false)
	}
	v := verdictOf(errorOf(replies), "")
	if v.Then == fdengine.Deliver {
		return v
	}
	all, err := remainingValues(resp.NewReader(replies))
	if err != nil || slices.ContainsFunc(all, func(reply []byte) bool { return errorOf(reply) == nil }) {
		return fdengine.Verdict{Conn: v.Conn, Err: v.Err}
	}
	return v
}

// ParseRequest parses the request at the start of buf, without allocating; the result aliases buf.
// need is the request's length. If the request is incomplete, need exceeds len(buf) and is a lower
// bound on its length.
func ParseRequest(buf []byte) (r Request, need int, err error) {
	a, need, err := command.Split(buf)
	if err != nil || need > len(buf) {
		return r, need, err
	}
	e, word := command.Lookup(&a)
	r = Request{Frame: buf[:need:need], Name: word, args: a}
	r.setEntry(e)
	return r, need, nil
}

func (r *Request) setEntry(e *command.Entry) {
	r.entry = e
	r.Class = e.Class
	r.Opaque = e.Script || !e.Known
	r.Writes = e.Writes
	conflict := e.ConflictOf(&r.args)
	r.Shares, r.Blocks = conflict == command.Shares, conflict == command.Blocks
	r.Spread = e.Scope != command.OneMaster || e.Unchecked || !e.Known
}
