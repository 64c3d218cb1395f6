package redis

import (
	"bytes"
	"strings"
	"sync"

	"github.com/valyala/bytebufferpool"

	"github.com/fdengine/fullduplex/proto/resp"
)

// opcode is what the calls of one command share.
type opcode struct {
	entry *entry
	head  []byte // the encoded name and subcommand
	words int32
}

func newOpcode(name string) *opcode {
	op := &opcode{entry: table[name]}
	for word := range strings.SplitSeq(name, "|") {
		op.head = resp.AppendBulkString(op.head, word)
		op.words++
	}
	return op
}

// typedCall is a pooled Cmd with the memory that it needs. Users never hold one, and the engine is
// done with a command when Do returns, so it can be recycled even after a cancellation.
type typedCall struct {
	cmd     Cmd
	answer  answer
	decoder decoder

	direct   directForm
	noop     bool  // an empty list makes the result the zero value; nothing is sent
	deferred bool  // it is queued in a pipeline, so the caller's bytes must be copied
	invalid  error // the first rejected argument
	result   pendingResult

	more           moreArgs
	request, reply spill
}

// directForm is the type that a bulk reply is copied to straight from the read buffer.
type directForm uint8

const (
	keepFrame directForm = iota
	directText
	directBytes
)

const (
	spillFrom     = 2 << 10 // bytes from which a request or reply uses a shared buffer
	referenceFrom = 128     // bytes from which a value is copied only once, into the engine
	maxReferences = 64      // such values per call; further ones are copied
)

var (
	typedCalls = sync.Pool{New: func() any {
		c := new(typedCall)
		c.cmd.answer, c.answer.call, c.cmd.args.enc = &c.answer, c, c.cmd.inline[:0]
		return c
	}}
	requestBuffers, replyBuffers bytebufferpool.Pool
)

// spill replaces a call's small buffer with a shared one until the call is released.
type spill struct {
	shared *bytebufferpool.ByteBuffer
	small  []byte
}

// reserve returns b, or a copy of it in a shared buffer if n more bytes make it large.
func (s *spill) reserve(from *bytebufferpool.Pool, b []byte, n int) []byte {
	if len(b)+n < spillFrom || s.shared != nil {
		return b
	}
	return s.borrow(from, b)
}

func (s *spill) borrow(from *bytebufferpool.Pool, b []byte) []byte {
	s.shared, s.small = from.Get(), b
	return append(s.shared.B, b...)
}

// restore takes the buffer in use and returns the small one, emptied.
func (s *spill) restore(to *bytebufferpool.Pool, b []byte) []byte {
	if s.shared != nil {
		s.shared.B, b = b, s.small
		to.Put(s.shared)
		*s = spill{}
	}
	return b[:0]
}

// begin starts a call. Inlining it into every generated method would only cost compile time.
//
//go:noinline
func (op *opcode) begin(direct directForm) *typedCall {
	c := typedCalls.Get().(*typedCall)
	c.cmd.args = args{enc: append(c.cmd.args.enc, op.head...), n: op.words, worded: true}
	c.cmd.entry, c.cmd.looked = op.entry, true
	c.direct, c.noop, c.deferred = direct, false, false
	return c
}

// beginDeferred starts a call for a pipeline.
//
//go:noinline
func (op *opcode) beginDeferred(direct directForm) *typedCall {
	c := op.begin(direct)
	c.deferred = true
	return c
}

// seal completes the command, or returns why it cannot be sent.
func (c *typedCall) seal(o *CallOptions) error {
	c.cmd.entry = c.cmd.entry.with(&c.cmd.args)
	o.apply(&c.cmd)
	return c.invalid
}

// keep stores a reply. It runs on the reader's goroutine.
func (c *typedCall) keep(frame []byte) error {
	a, d := &c.answer, &c.decoder
	a.answered = true
	// A fan-out, which has no key, needs the frame.
	if c.direct != keepFrame && c.cmd.entry.key != noKey && len(frame) > 1 && frame[0] == '$' && frame[1] != '-' {
		payload := frame[bytes.IndexByte(frame, '\n')+1 : len(frame)-2]
		if c.direct == directText {
			d.readyText = string(payload)
		} else {
			d.readyBytes = bytes.Clone(payload)
		}
		d.ready = true
		return nil
	}
	d.ready = false
	a.reply = append(c.reply.reserve(&replyBuffers, a.room(), len(frame)), frame...)
	if e := errorOf(frame); e != nil {
		a.err = e
	}
	return a.err
}

// replySize approximates the memory of the decoded reply.
func (c *typedCall) replySize() int {
	return len(c.answer.reply) + len(c.decoder.readyText) + len(c.decoder.readyBytes)
}

// release recycles the call without any reference to the caller's data or a large buffer.
func (c *typedCall) release() {
	if c.cmd.args.more != nil {
		clear(c.more.large)
		c.more = moreArgs{large: c.more.large[:0]}
	}
	c.cmd = Cmd{args: args{enc: c.request.restore(&requestBuffers, c.cmd.args.enc)}, answer: &c.answer}
	c.answer.reply = c.reply.restore(&replyBuffers, c.answer.reply)
	c.answer.answered, c.answer.err = false, nil
	c.decoder, c.invalid, c.result = decoder{}, nil, nil
	typedCalls.Put(c)
}

// typed reports whether a typed method or pipeline made the command.
func (c *Cmd) typed() bool { return c.answer != nil && c.call != nil }
