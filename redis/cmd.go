package redis

import (
	"errors"
	"fmt"
	"iter"
	"log/slog"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/fdengine/fullduplex/carry"
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/proto/resp"
	"github.com/fdengine/fullduplex/redis/internal/cache"
	"github.com/fdengine/fullduplex/redis/internal/command"
)

// Cmd holds one command and its reply. Build it, pass it to a Client, Stream or Tx, and read the reply
// when the call has returned or the completion runs. Reset then reuses its memory for another command.
// The engine owns it from submission to completion. It must not be copied.
//
// Arguments are encoded as they are added. A []byte of 16 KiB or more is kept by reference instead, and
// must not change until the call that submits the command returns. It is not read after that.
type Cmd struct {
	// Programs make a Cmd for each command, so it is limited to two cache lines of 64 bytes. The answer
	// moves between the CPUs of the submitter and the reader, and has a cache line of its own.
	args   command.Args
	class  carry.Class
	chosen bool // class was set by WithClass
	looked bool // entry is valid
	fast   bool // FailFast was called
	split  bool // a cluster may split it by slot
	part   bool // it is a part of a split command, and has several keys
	budget int16

	// The reader needs only these and args.Extra, so they share the first cache line.
	*answer              // nil until the first submission
	cached  *cache.Reply // the reply from the client-side cache, which replaces the answer; else nil

	entry   *command.Entry // valid after look
	timeout time.Duration
	inline  [48]byte
}

// answer is the reply of a command.
type answer struct {
	reply    []byte     // the whole frame
	err      error      // returned instead of the reply: a *ServerError, or the failure of a Tx
	call     *typedCall // the typed call that owns the command; nil if the user does
	answered bool
	copied   bool // the reply of a typed call is in its decoder instead
	small    [14]byte
}

// maxKept is the largest reply buffer that Reset keeps, in bytes.
const maxKept = 64 << 10

// NewCmd makes a command from its name and arguments, of the types that Args accepts.
func NewCmd(args ...any) *Cmd { return new(Cmd).Args(args...) }

// Build starts a command by its name; the Arg methods add to it without boxing their values.
func Build(name string) *Cmd { return new(Cmd).Arg(name) }

// Reset clears the arguments, settings and reply, and starts a new command as Build does.
func (c *Cmd) Reset(name string) *Cmd {
	enc := c.args.Enc[:0]
	if cap(enc) > maxKept {
		enc = nil
	}
	if c.forget(); cap(c.reply) > maxKept {
		c.reply = nil
	}
	*c = Cmd{args: command.Args{Enc: enc}, answer: c.answer}
	return c.Arg(name)
}

// arg counts one more argument, which the caller encodes.
func (c *Cmd) arg(text bool) *command.Args {
	a := &c.args
	if a.Enc == nil {
		a.Enc = c.inline[:0]
	}
	c.looked = false
	a.Named = a.Named || text && a.N == 0
	a.N++
	return a
}

// Arg adds a string.
func (c *Cmd) Arg(s string) *Cmd {
	if a := c.arg(true); len(s) < command.LargeFrom {
		a.Enc = resp.AppendBulkString(a.Enc, s)
	} else {
		a.AddPayload(len(s), command.Payload{String: s})
	}
	return c
}

// ArgBytes adds bytes. It copies them, unless there are 16 KiB or more.
func (c *Cmd) ArgBytes(b []byte) *Cmd {
	if a := c.arg(true); len(b) < command.LargeFrom {
		a.Enc = resp.AppendBulk(a.Enc, b)
	} else {
		a.AddPayload(len(b), command.Payload{Bytes: b})
	}
	return c
}

// encoded stores the encoded arguments after one was appended.
func (c *Cmd) encoded(enc []byte) *Cmd {
	c.args.Enc = enc
	return c
}

// ArgInt adds a number as decimal text.
func (c *Cmd) ArgInt(n int64) *Cmd { return c.encoded(resp.AppendBulkInt(c.arg(false).Enc, n)) }

// ArgUint adds a number as decimal text.
func (c *Cmd) ArgUint(n uint64) *Cmd { return c.encoded(resp.AppendBulkUint(c.arg(false).Enc, n)) }

// ArgFloat adds a number in the shortest text that reads back as the same value.
func (c *Cmd) ArgFloat(f float64) *Cmd { return c.encoded(resp.AppendBulkFloat(c.arg(false).Enc, f)) }

// Args adds strings, []byte, integers, floats, bool and encoding.BinaryMarshaler, which is called
// here. An argument of another type fails the command when it is submitted.
func (c *Cmd) Args(args ...any) *Cmd {
	for _, a := range args {
		if err := c.add(a); err != nil {
			c.args.Refuse(err)
		}
	}
	return c
}

func (c *Cmd) add(arg any) (err error) {
	switch v := arg.(type) {
	case string:
		c.Arg(v)
	case []byte:
		c.ArgBytes(v)
	default:
		to := c.arg(false)
		if to.Enc, err = resp.AppendArg(to.Enc, arg); err != nil {
			to.Enc = resp.AppendBulkString(to.Enc, "") // it is counted, and others are looked for
		}
	}
	return err
}

// AllowReplay marks the command as safe to run twice. After a lost connection it is then retried
// within its budget, even if it may have run. Reads and plain writes such as SET need no mark.
func (c *Cmd) AllowReplay() *Cmd { return c.WithClass(carry.Replay) }

// WithClass overrides the command's retry class. Use it to decide at run time, or to make a SET
// fdengine.NoRetry where a late retry could undo another client's write.
func (c *Cmd) WithClass(class carry.Class) *Cmd {
	c.class, c.chosen = class, true
	return c
}

// WithBudget limits the retries after attempts that may have run. Zero means the engine's default, and a
// negative value means none.
func (c *Cmd) WithBudget(n int) *Cmd {
	c.budget = int16(min(max(n, -1), math.MaxInt16))
	return c
}

// WithTimeout limits the whole call to d, and may fire up to 5 ms late. It is cheaper than a context
// with a deadline.
func (c *Cmd) WithTimeout(d time.Duration) *Cmd {
	c.timeout = d
	return c
}

// FailFast makes the command fail with fdengine.ErrUnavailable instead of waiting for a connection.
func (c *Cmd) FailFast() *Cmd {
	c.fast = true
	return c
}

// Name returns the command's name as it was given, or "" if it has none. It does not allocate for a
// built-in command in capitals.
func (c *Cmd) Name() string {
	if !c.args.Named {
		return ""
	}
	name := c.args.At(0)
	if known, ok := command.Entries[string(name)]; ok {
		return known.Word
	}
	return string(name)
}

// check returns the reason why the command cannot run on a shared connection, or nil.
func (c *Cmd) check() error {
	c.look()
	if c.args.Extra != nil && c.args.Extra.Invalid != nil {
		return c.args.Extra.Invalid
	}
	if !c.args.Named {
		return errNoName
	}
	if c.entry.Conflict != command.Shares {
		why, instead := c.entry.Explain()
		return &NotSharedError{Command: strings.ReplaceAll(c.entry.Word, "|", " "), Why: why, Instead: instead}
	}
	return nil
}

// look finds the command in the table, once.
func (c *Cmd) look() {
	if !c.looked {
		c.entry, _ = command.Lookup(&c.args)
		c.looked = true
	}
}

// described returns the entry of the command.
func (c *Cmd) described() *command.Entry {
	c.look()
	return c.entry
}

// Class returns the retry class: that of WithClass, or else the default for the command.
func (c *Cmd) Class() carry.Class {
	if c.chosen {
		return c.class
	}
	c.look()
	return c.entry.Class
}

// Key returns the first key of the command as the server will see it, and false when it has none.
// Of a publishing command it is the channel. A command of a module or a newer server is assumed to
// have its key right after its name or subcommand, until a Client has looked it up to send it. The
// bytes belong to the command until it is changed; a key of 16 KiB or more is copied.
func (c *Cmd) Key() (key []byte, ok bool) {
	c.look()
	return c.entry.FirstKey(&c.args)
}

// Keys yields all keys of the command, like COMMAND GETKEYS; channels are not keys. Unknown
// commands and the ownership of the bytes are as for Key. A range over it does not allocate.
func (c *Cmd) Keys() iter.Seq[[]byte] {
	return func(yield func([]byte) bool) {
		c.look()
		c.entry.EachKey(&c.args, false, yield)
	}
}

// Spec implements fdengine.Speccer.
func (c *Cmd) Spec() fdengine.Spec {
	c.look()
	return fdengine.Spec{Class: c.Class(), Budget: int(c.budget), Timeout: c.timeout, Opaque: c.opaque(), FailFast: c.fast}
}

// opaque reports whether the command, which has been looked up, is a script or belongs to a module. Those
// may return LOADING or BUSY themselves after they wrote.
func (c *Cmd) opaque() bool { return c.entry.Script || !c.entry.Known }

// limitsOf returns the limits of a command of this package, and the zero Spec for any other.
func limitsOf(cmd fdengine.Command) fdengine.Spec {
	switch v := cmd.(type) {
	case *Cmd:
		if v != nil {
			return fdengine.Spec{Class: v.Class(), Budget: int(v.budget), Timeout: v.timeout, FailFast: v.fast}
		}
	case *Tx: // only the engine replays a transaction, so its class does not matter
		return fdengine.Spec{Budget: v.budget, Timeout: v.timeout, FailFast: v.fast}
	case RefusedWhole:
		return limitsOf(v.Cmd)
	}
	return fdengine.Spec{}
}

// loosestSpec returns the limits of a step that all of cmds wait for: none of theirs is looser.
func loosestSpec(cmds []*Cmd) fdengine.Spec {
	s, unlimited := fdengine.Spec{FailFast: len(cmds) > 0}, false
	for _, cmd := range cmds {
		unlimited = unlimited || cmd.timeout <= 0
		s.Timeout, s.FailFast = max(s.Timeout, cmd.timeout), s.FailFast && cmd.fast
	}
	if unlimited {
		s.Timeout = 0
	}
	return s
}

// AppendRequest implements fdengine.Command. A command that must not share the connection gives a
// *NotSharedError. The reply of an earlier use is forgotten.
func (c *Cmd) AppendRequest(dst []byte) ([]byte, error) {
	c.forget()
	if err := c.check(); err != nil {
		return dst, err
	}
	return c.appendTo(dst), nil
}

// AppendSplit implements fdengine.Splitter for typed calls whose last large argument is a string.
func (c *Cmd) AppendSplit(submitted fdengine.Command, dst []byte) (request []byte, at int, payload string) {
	large := c.args.Payloads()
	last := len(large) - 1
	if self, _ := submitted.(*Cmd); last < 0 || large[last].String == "" || self != c || !c.typed() || c.check() != nil {
		return dst, 0, ""
	}
	c.forget()
	request = c.args.AppendWith(dst, large[:last])
	return request, len(request) - len(c.args.Enc[large[last].At:]), large[last].String
}

func (c *Cmd) appendTo(dst []byte) []byte { return c.args.AppendTo(dst) }

// forget discards the reply of an earlier use.
func (c *Cmd) forget() {
	if c.cached != nil { // the reader should not write this cache line
		c.cached = nil
	}
	if c.answer == nil {
		c.answer = new(answer)
	}
	c.answered, c.err = false, nil
}

// replied reports whether the command has a reply, or an error in its place.
func (c *Cmd) replied() bool { return c.answer != nil && c.answered }

// DecodeReply implements fdengine.Command. It keeps a copy of the frame. It returns the
// *ServerError of an error reply, and Nil if a conditional write wrote nothing.
func (c *Cmd) DecodeReply(r fdengine.Reply) error {
	if c.forget(); c.call != nil {
		return c.call.keep(r.Frame)
	}
	c.answered, c.reply = true, append(c.room(), r.Frame...)
	if e := errorOf(c.reply); e != nil {
		c.err = e
	}
	if c.unwritten() {
		return Nil
	}
	return c.err
}

// room returns an empty buffer for the reply.
func (a *answer) room() []byte {
	if a.reply == nil {
		return a.small[:0]
	}
	return a.reply[:0]
}

// unwritten reports whether the reply is the null of a conditional write that wrote nothing: SET
// with NX or the like, XADD with NOMKSTREAM, or ZADD with INCR.
func (c *Cmd) unwritten() bool {
	switch string(c.reply) { // not copied
	case "$-1\r\n", "_\r\n", "*-1\r\n":
	default:
		return false
	}
	switch strings.ToUpper(c.Name()) {
	case "XADD", "ZADD":
		return true
	case "SET":
		return !command.AnswersOld(&c.args)
	}
	return false
}

// fail stores err in place of a reply.
func (c *Cmd) fail(err error) {
	c.forget()
	c.answered, c.err = true, err
}

// String returns the command's name and the number of its arguments, which may be secret.
func (c *Cmd) String() string {
	if c.args.N == 0 {
		return "redis command without a name"
	}
	name := c.Name()
	name = name[:min(len(name), command.MaxWord)]
	return fmt.Sprintf("%s(%d arguments)", strings.ToValidUTF8(name, "?"), c.args.N-1)
}

// Format prints String for every verb.
func (c *Cmd) Format(f fmt.State, _ rune) { _, _ = f.Write([]byte(c.String())) }

// LogValue is String, for slog.
func (c *Cmd) LogValue() slog.Value { return slog.StringValue(c.String()) }

// SafeName is the name of the command in spans and metrics: the first word of Name, up to 64 bytes.
// A whole command line that was passed as the name by mistake thus keeps its arguments private.
func (c *Cmd) SafeName() string {
	name := c.Name()
	name = name[:min(len(name), 64)]
	if i := strings.IndexFunc(name, func(r rune) bool { return r <= ' ' || r > '~' }); i >= 0 {
		return name[:i]
	}
	return name
}

// Arguments yields the name of the command and then its arguments, as the server will see them. The
// bytes belong to the command, as for Key.
func (c *Cmd) Arguments() iter.Seq[[]byte] { return c.args.All() }

// checkOwn is check for a dedicated connection. state permits commands that change the connection.
func (c *Cmd) checkOwn(state bool) error {
	err := c.check()
	leaves := slices.Contains([]command.Conflict{command.Watches, command.SetsUp, command.ChangesState}, c.entry.Conflict)
	if errors.Is(err, ErrNotShared) && (c.entry.Conflict == command.Blocks || state && leaves) {
		return nil
	}
	return err
}

// ownCmd is a Cmd for a dedicated connection. It skips the check for shared ones.
type ownCmd struct{ *Cmd }

func (o ownCmd) AppendRequest(dst []byte) ([]byte, error) {
	o.forget()
	return o.args.AppendTo(dst), nil
}

// inheritSettings gives c the retry class, budget, timeout and FailFast of another command.
func (c *Cmd) inheritSettings(from *Cmd) {
	c.class, c.chosen, c.budget, c.timeout, c.fast = from.class, from.chosen, from.budget, from.timeout, from.fast
}
