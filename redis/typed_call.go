package redis

import (
	"bytes"
	"math/rand/v2"
	"strings"
	"sync"

	"github.com/fdengine/fullduplex/internal/sizedpool"
	"github.com/fdengine/fullduplex/proto/resp"
	"github.com/fdengine/fullduplex/redis/internal/command"
)

// opcode holds the precomputed table entry and encoded name that all typed calls of one command
// share.
type opcode struct {
	entry *command.Entry
	head  []byte // the encoded name and subcommand
	words int32
	read  bool // the result of entry.IsRead
}

func newOpcode(name string) *opcode {
	op := &opcode{entry: command.Entries[name]}
	op.read = op.entry.IsRead()
	for word := range strings.SplitSeq(name, "|") {
		op.head = resp.AppendBulkString(op.head, word)
		op.words++
	}
	return op
}

// typedCall is a pooled Cmd with the memory that it needs. Users never hold one, and the engine is
// done with a command when Do returns, so it can be recycled even after a cancellation.
//
// Goroutines on different CPUs write to a call. To dirty few cache lines, the fields are ordered by
// how often they are written, and the reset method skips those that are still zero.
type typedCall struct {
	cmd    Cmd
	answer answer

	direct  directForm
	noop    bool  // an argument list is empty: send nothing and return the zero value
	spilled bool  // the request or reply field holds a pooled buffer
	decoded bool  // decoder fields other than readyText are set, and must be cleared before reuse
	borrows bool  // large values stay referenced until the reply; see Pipeline.Borrow
	invalid error // the error for the first rejected argument
	result  pendingResult
	decoder decoder

	more           command.Extra
	firstLarge     [1]command.Payload
	request, reply spill
}

// directForm selects whether a bulk reply is copied straight from the read buffer into a string or
// []byte, or is kept as a frame.
type directForm uint8

const (
	keepFrame directForm = iota
	directText
	directBytes
)

const (
	spillFrom     = 2 << 10 // size in bytes from which a request or reply uses a pooled buffer
	referenceFrom = 128     // size in bytes from which a value is referenced instead of copied
	maxReferences = 64      // most referenced values per call; further ones are copied
)

var typedCalls = sync.Pool{New: func() any {
	c := new(typedCall)
	c.init()
	return c
}}

func (c *typedCall) init() {
	c.cmd.answer = &c.answer
	c.answer.call = c
	c.cmd.args.Enc = c.cmd.inline[:0]
	c.more.Payloads = c.firstLarge[:0]
}

// spill holds a pooled buffer that replaces a call's own buffer until the call is released.
type spill struct {
	shared *sizedpool.Buffer
	small  []byte
}

// reserve prepares b for n more bytes. It returns b itself, or a copy in a pooled buffer if the
// total reaches spillFrom bytes and b lacks the room.
func (c *typedCall) reserve(s *spill, b []byte, n int) []byte {
	if len(b)+n < spillFrom {
		return b
	}
	return c.grow(s, b, n)
}

// reserveRequest is reserve for the encoded arguments.
func (c *typedCall) reserveRequest(n int) []byte { return c.reserve(&c.request, c.cmd.args.Enc, n) }

func (c *typedCall) grow(s *spill, b []byte, n int) []byte {
	need := len(b) + n + numberRoom // n excludes the argument's header, and is 0 for a number
	if s.shared != nil && need <= cap(b) {
		return b
	}
	outgrown := s.shared
	if outgrown == nil {
		c.spilled, s.small = true, b
	}
	// Leave room for options after a large value. For many small values, double the buffer.
	s.shared = sizedpool.Tight(max(need+4*numberRoom, 2*len(b)))
	b = append(s.shared.B, b...)
	sizedpool.Put(outgrown)
	return b
}

// restore recycles the pooled buffer, if there is one, and returns the call's own buffer, emptied.
func (s *spill) restore(b []byte) []byte {
	if s.shared != nil {
		sizedpool.Put(s.shared)
		b = s.small
		*s = spill{}
	}
	return b[:0]
}

// outsized reports whether to drop pooled memory because its capacity is above small and far above
// its latest use. Steady small calls would otherwise keep it alive for ever. Only one such use in 16
// drops it, so that a mix of large and small calls seldom allocates.
func outsized(capacity, used, small int) bool {
	return capacity > small && capacity/8 > used && rand.N(16) == 0
}

// begin starts a call. Inlining it into every generated method would only cost compile time.
//
//go:noinline
func (op *opcode) begin(direct directForm) *typedCall {
	return op.start(typedCalls.Get().(*typedCall), direct)
}

func (op *opcode) start(c *typedCall, direct directForm) *typedCall {
	a := &c.cmd.args
	a.Enc = append(a.Enc, op.head...)
	a.N, a.Named = op.words, true
	c.cmd.entry, c.cmd.lookedUp = op.entry, true
	c.direct, c.noop = direct, false
	return c
}

// beginIn starts a call in the memory of a pipeline.
//
//go:noinline
func (op *opcode) beginIn(p *Pipeline, direct directForm) *typedCall {
	if p.batch == nil {
		p.begin()
	}
	c := p.batch.nextCall()
	c.borrows = p.borrow
	return op.start(c, direct)
}

// callBlocks holds the calls of a pipeline side by side, so that each pass over them reads memory in
// order.
type callBlocks struct {
	blocks []*[callsPerBlock]typedCall
	used   int
}

const callsPerBlock = 16

func (b *callBlocks) next() *typedCall {
	if b.used == len(b.blocks)*callsPerBlock {
		block := new([callsPerBlock]typedCall)
		for i := range block {
			block[i].init()
		}
		b.blocks = append(b.blocks, block)
	}
	c := &b.blocks[b.used/callsPerBlock][b.used%callsPerBlock]
	b.used++
	return c
}

// rewind makes all calls available for reuse; they must have been reset. It also frees a sixteenth
// of the unused blocks, so that small pipelines do not pin the memory of an earlier large one.
func (b *callBlocks) rewind() {
	unused := len(b.blocks) - (b.used+callsPerBlock-1)/callsPerBlock
	keep := len(b.blocks) - unused/16
	clear(b.blocks[keep:])
	b.blocks, b.used = b.blocks[:keep], 0
}

// seal finishes the command by choosing its table entry and applying o. It returns the error for a
// rejected argument, if any.
func (c *typedCall) seal(o *CallOptions) error {
	c.cmd.entry = c.cmd.entry.With(&c.cmd.args)
	// Compare field by field, because comparing the whole struct costs a function call.
	if o.Retry != 0 || o.FailFast || o.Budget != 0 || o.Timeout != 0 {
		o.apply(&c.cmd)
	}
	return c.invalid
}

// keep stores the reply frame in the call. It runs on the connection's reader goroutine.
func (c *typedCall) keep(frame []byte) error {
	// Keep the raw reply: a keyless command may go to every master, and their replies are merged.
	if c.cmd.entry.Key == command.NoKey {
		return c.keepAs(keepFrame, frame)
	}
	return c.keepAs(c.direct, frame)
}

func (c *typedCall) keepAs(form directForm, frame []byte) error {
	a, d := &c.answer, &c.decoder
	a.answered = true
	if payload, bulk := bulkValue(frame); bulk && form != keepFrame {
		if form == directText {
			d.readyText = string(payload)
		} else {
			d.readyBytes, c.decoded = bytes.Clone(payload), true
		}
		a.copied = true
		return nil
	}
	a.copied = false
	a.reply = append(c.reserve(&c.reply, a.replyBuffer(), len(frame)), frame...)
	if e := errorOf(frame); e != nil {
		a.err = e
	}
	return a.err
}

// bulkValue returns the value of a frame that is a bulk string.
func bulkValue(frame []byte) (value []byte, ok bool) {
	if len(frame) < 2 || frame[0] != '$' || frame[1] == '-' {
		return nil, false
	}
	return frame[bytes.IndexByte(frame, '\n')+1 : len(frame)-2], true
}

// replySize approximates the memory of the decoded reply.
func (c *typedCall) replySize() int {
	if !c.answer.copied {
		return len(c.answer.reply)
	}
	return len(c.decoder.readyText) + len(c.decoder.readyBytes)
}

// release returns a call made by opcode.begin to the pool.
func (c *typedCall) release() {
	c.reset()
	typedCalls.Put(c)
}

// reset drops every reference to the caller's data or a large buffer.
func (c *typedCall) reset() {
	c.resetRequest()
	a := &c.answer
	if c.decoded {
		c.decoder = decoder{}
	}
	a.reply = a.reply[:0]
	a.answered = false
	a.copied = false
	a.err = nil
	c.decoder.ready, c.decoder.readyText = false, ""
	c.decoded = false
	c.invalid = nil
	c.result = nil
}

// resetRequest clears the request and its settings. That is a full reset for a valid call that has
// not been sent.
func (c *typedCall) resetRequest() {
	cmd := &c.cmd
	if cmd.args.Extra != nil {
		clear(c.more.Payloads)
		c.more.Payloads, c.more.Invalid = c.more.Payloads[:0], nil
		// Clear the initial backing array too, since Payloads may have moved to a larger one.
		c.firstLarge[0] = command.Payload{}
		cmd.args.Extra = nil
	}
	if c.spilled {
		cmd.args.Enc, c.answer.reply = c.request.restore(cmd.args.Enc), c.reply.restore(c.answer.reply)
		c.spilled = false
	}
	if cmd.cached != nil || cmd.answer != &c.answer { // a custom Doer may have overwritten the command
		cmd.cached, cmd.answer = nil, &c.answer
	}
	// Fields that are not reset here are overwritten by opcode.start when the call is reused.
	cmd.args.Enc = cmd.args.Enc[:0]
	cmd.class = 0
	cmd.classSet = false
	cmd.fast = false
	cmd.split = false
	cmd.part = false
	cmd.budget = 0
	cmd.timeout = 0
}

// typed reports whether a typed method or pipeline made the command.
func (c *Cmd) typed() bool { return c.answer != nil && c.call != nil }
