package redis

import (
	"bytes"
	"context"
	"math"
	"slices"
	"sync"

	"github.com/fdengine/fullduplex/carry"
	"github.com/fdengine/fullduplex/internal/attempt"
	"github.com/fdengine/fullduplex/internal/sizedpool"
	"github.com/fdengine/fullduplex/redis/internal/command"
	"github.com/fdengine/fullduplex/redis/internal/inorder"
	"github.com/fdengine/fullduplex/redis/internal/retry"
)

// encodedPart holds commands of a typed pipeline for one primary, in the form that the engine
// sends: one request buffer, and a small record for each command. A Cmd is rebuilt from the bytes
// only if other code needs to inspect it. It implements attempt.Receiver.
type encodedPart struct {
	attempt.Encoded
	node       *node
	cmds       []encodedCmd
	decodes    bool           // at least one command needs its reply kept for decoding
	publishes  bool           // at least one command publishes a message
	replies    []encodedReply // one entry per sent command; empty if the decodes field is false
	errs       []error
	submission attempt.Pipeline
	own        *[]byte // holds the part's own buffer while Bytes is one of largePartBuffers; otherwise nil

	trimmed *sizedpool.Buffer // backs Bytes after trim has moved the commands; otherwise nil
	small   []byte            // the part's own buffer while trimmed is set

	// The blocks and large fields hold the memory of the reply frames. The engine's reader owns
	// both while the part is submitted.
	blocks []*replyBlock
	free   []byte              // the unused space at the end of the last replyBlock
	large  []*sizedpool.Buffer // one buffer for each reply of at least spillFrom bytes
}

type replyBlock [4 * spillFrom]byte

// encodedCmd holds the metadata of one command in an encodedPart: the fields of its typedCall other
// than the request.
type encodedCmd struct {
	result  pendingResult
	entry   *command.Entry
	words   int32
	direct  directForm
	status  bool // the command returns only an error, so its reply is not kept
	exposed bool // a read that must not be replayed, because a later write may change its result
}

// encodedReply is the reply to an encodedCmd.
type encodedReply struct {
	copied bool   // the reply is a bulk string, and only its value was kept, in text or bytes
	bytes  []byte // the whole reply frame, or a bulk string's value that was requested as []byte
	text   string
}

const (
	maxEncoded   = attempt.PartBytes // size of the largest command in an encodedPart, in bytes
	largeEncoded = 64 << 10          // a larger command makes its part borrow a buffer
)

var (
	encodedParts = sync.Pool{New: func() any {
		p := new(encodedPart)
		p.Receiver = p
		return p
	}}
	replyBlocks = sync.Pool{New: func() any { return new(replyBlock) }}
	// largePartBuffers is separate from encodedParts. Otherwise an occasional large value would in
	// time leave a large buffer in every part, including those that small pipelines use. It is not
	// pooled by size, because a part's size is known only after its last command; see encodedPart.trim.
	largePartBuffers = sync.Pool{New: func() any { return new([]byte) }}
)

// nextPart returns an empty part for n with as much capacity as p has used. p may be nil.
func (p *encodedPart) nextPart(n *node) *encodedPart {
	next := encodedParts.Get().(*encodedPart)
	next.node = n
	if p != nil {
		if p.own != nil {
			next.reserveLarge(numberRoom + len(p.Bytes)) // add reserves that much beyond a request
		}
		next.Bytes = slices.Grow(next.Bytes, len(p.Bytes))
		next.List, next.cmds = slices.Grow(next.List, len(p.List)), slices.Grow(next.cmds, len(p.cmds))
	}
	return next
}

// reserveLarge makes room for n more bytes, in a borrowed buffer unless the part's own has the room.
func (p *encodedPart) reserveLarge(n int) {
	if n <= cap(p.Bytes)-len(p.Bytes) {
		return
	}
	if p.own == nil {
		p.own = largePartBuffers.Get().(*[]byte)
		p.Bytes, *p.own = append((*p.own)[:0], p.Bytes...), p.Bytes
	}
	if used := len(p.Bytes); n > cap(p.Bytes)-used {
		// Double the buffer, up to a full part. The small steps of append would copy each value often.
		spare := min(used, attempt.PartBytes-used)
		p.Bytes = append(make([]byte, 0, used+n+spare), p.Bytes...)
	}
}

// trim moves the commands out of a borrowed buffer that is more than twice their size. The engine's
// limits count request bytes and not buffer capacity, so without trim the limits would not bound
// the memory of queued parts.
func (p *encodedPart) trim() {
	if p.own != nil && cap(p.Bytes)/2 > len(p.Bytes) {
		p.trimmed = sizedpool.Tight(len(p.Bytes))
		fitting := append(p.trimmed.B, p.Bytes...)
		p.returnLarge()
		p.Bytes, p.small = fitting, p.Bytes
	}
}

// returnLarge makes Bytes the part's own buffer again, and recycles the borrowed one unless it is outsized.
func (p *encodedPart) returnLarge() {
	holder, large := p.own, p.Bytes
	p.Bytes, p.own = (*holder)[:0], nil
	if !outsized(cap(large), len(large), maxKept) {
		*holder = large
		largePartBuffers.Put(holder)
	}
}

func (p *encodedPart) full() bool {
	return len(p.cmds) == attempt.PartCommands || p.Size() >= attempt.PartBytes
}

// encodable reports whether the fully built command in c can be stored in an encodedPart: it can be
// sent unchanged, and is small enough to copy. size is that of its arguments.
func (c *typedCall) encodable(size int) bool {
	e := c.cmd.entry
	unchanged := e.Plain || e.Known && e.Conflict == command.Shares && !expiresFields(e) && cursorCommand(&c.cmd) == nil
	return !c.unsent() && unchanged && size <= maxEncoded
}

// add appends a copy of the command in call, which must be encodable with that size. The last value
// that the call has borrowed stays a reference.
func (p *encodedPart) add(call *typedCall, size int, result pendingResult) {
	cmd, from := &call.cmd, len(p.Bytes)
	copied := cmd.args.Payloads()
	var borrowed command.Payload
	if call.borrows {
		borrowed, copied = copied[len(copied)-1], copied[:len(copied)-1]
		size -= len(borrowed.String)
	}
	if size > largeEncoded {
		p.reserveLarge(numberRoom + size) // the request starts with the number of arguments
	}
	p.Bytes = cmd.args.AppendWith(p.Bytes, copied)
	if call.borrows {
		tail := len(cmd.args.Enc) - borrowed.At
		p.Payloads = append(p.Payloads, attempt.Payload{At: len(p.Bytes) - tail, Value: borrowed.String})
	}
	class := cmd.entry.Class
	if cmd.classSet {
		class = cmd.class
	}
	p.End(len(p.Bytes)-from+len(borrowed.String), class, cmd.entry.Script)
	p.record(cmd.entry, cmd.args.N, call.direct, result)
}

// record appends the encodedCmd for the request that was just added.
func (p *encodedPart) record(entry *command.Entry, words int32, direct directForm, result pendingResult) {
	_, status := result.(*Status)
	p.cmds = append(p.cmds, encodedCmd{})
	last := &p.cmds[len(p.cmds)-1] // set the fields in place: copying a just-built struct stalls the CPU
	last.result = result
	last.entry = entry
	last.words = words
	last.direct = direct
	last.status = status
	p.decodes = p.decodes || !status
	if entry.Publishes {
		p.publishes = true
	}
}

// argsOf returns the arguments of command i. The result aliases p.
func (p *encodedPart) argsOf(i int) command.Args {
	request, tail, borrowed := p.Split(i)
	args := command.Args{Enc: request[bytes.IndexByte(request, '\n')+1:], N: p.cmds[i].words, Named: true}
	if borrowed != "" {
		args.Extra = &command.Extra{Payloads: []command.Payload{{At: len(args.Enc) - tail, String: borrowed}}}
	}
	return args
}

// markExposed finds the reads in p whose result a later write may change, and sets their retry
// class to NoRetry. The later argument holds the writes that follow p, and markExposed adds the
// writes of p to it.
func (p *encodedPart) markExposed(later *command.Footprints) {
	for i := len(p.cmds) - 1; i >= 0; i-- {
		cmd, args := &p.cmds[i], p.argsOf(i)
		if later.Exposes(cmd.entry, &args) && p.List[i].Class == carry.Replay {
			cmd.exposed, p.List[i].Class = true, carry.NoRetry
		}
	}
}

// Name implements attempt.Receiver.
func (p *encodedPart) Name(i int) string {
	cmd := Cmd{args: p.argsOf(i)}
	return cmd.SafeName()
}

// allNamed reports whether Name returns name for each command of p. A command with the table entry
// named, which may be nil, is known to have that name.
func (p *encodedPart) allNamed(name string, named *command.Entry) bool {
	for i := range p.cmds {
		// Comparing the entries usually saves reading the request, which is no longer in the CPU's cache.
		if p.cmds[i].entry != named && p.Name(i) != name {
			return false
		}
	}
	return true
}

// Receive implements attempt.Receiver. It stores the reply to command i, as typedCall.keep does for
// a single call.
func (p *encodedPart) Receive(i int, frame []byte) error {
	if e := errorOf(frame); e != nil {
		return e
	}
	if p.needsReply(i) {
		value, _ := bulkValue(frame)
		p.store(i, frame, value)
	}
	return nil
}

// ReceivePlain implements attempt.Receiver.
func (p *encodedPart) ReceivePlain(from, to int, buf []byte) (n, size int) {
	for ; from+n < to; n++ {
		frame, value := plainFrame(buf[size:])
		if frame == nil {
			break
		}
		if p.needsReply(from + n) {
			p.store(from+n, frame, value)
		}
		size += len(frame)
	}
	return n, size
}

func (p *encodedPart) needsReply(i int) bool { return p.decodes && !p.cmds[i].status }

// store saves frame, which must not be an error, as the reply to command i. value is nil unless
// frame is a bulk string.
func (p *encodedPart) store(i int, frame, value []byte) {
	reply, form := &p.replies[i], p.cmds[i].direct
	switch {
	case value != nil && form == directText:
		reply.text, reply.copied = string(value), true
	case value != nil && form == directBytes:
		reply.bytes, reply.copied = bytes.Clone(value), true
	default:
		reply.bytes = p.keep(frame)
	}
}

// keep returns a copy of frame that is valid until p is released. It never reallocates earlier
// frames, because that would delay the connection's reader.
func (p *encodedPart) keep(frame []byte) []byte {
	if len(frame) >= spillFrom {
		b := sizedpool.Tight(len(frame))
		b.B, p.large = append(b.B, frame...), append(p.large, b)
		return b.B
	}
	if len(p.free) < len(frame) {
		block := replyBlocks.Get().(*replyBlock)
		p.free, p.blocks = block[:], append(p.blocks, block)
	}
	kept := p.free[:copy(p.free, frame)]
	p.free = p.free[len(kept):]
	return kept
}

// lendReply sets up c to decode the reply to command i. c then aliases the memory of p.
func (p *encodedPart) lendReply(i int, c *typedCall) {
	reply := &p.replies[i]
	c.direct = p.cmds[i].direct
	c.answer.answered = true
	c.answer.copied = reply.copied
	if reply.copied {
		c.decoder.readyText = reply.text
		c.decoder.readyBytes = reply.bytes
		c.decoded = true
	} else {
		c.answer.reply = reply.bytes
	}
}

// expand converts each command of r into its own typedCall, including any reply that it already
// has, and appends it to b.cmds.
func (r partRange) expand(b *pipelineBatch, o *CallOptions) {
	p := r.part
	for i := r.from; i < r.to; i++ {
		cmd, call := &p.cmds[i], b.calls.next()
		args := p.argsOf(i)
		args.Enc = append(call.reserveRequest(len(args.Enc)), args.Enc...)
		call.cmd.args = args
		call.cmd.entry = cmd.entry
		call.cmd.lookedUp = true
		call.direct = cmd.direct
		call.noop = false
		call.result = cmd.result
		o.apply(&call.cmd)
		if class := p.List[i].Class; cmd.exposed {
			call.cmd.WithClass(carry.Replay)
		} else if class != call.cmd.Class() {
			call.cmd.WithClass(class)
		}
		switch {
		case len(p.errs) == 0 || p.errs[i] != nil:
		case cmd.status:
			call.answer.answered = true
		case p.replies[i].copied:
			p.lendReply(i, call)
		default:
			_ = call.keep(p.replies[i].bytes)
		}
		b.cmds = append(b.cmds, &call.cmd)
	}
}

// collapse reverses expand after the commands were retried: it moves the replies of cmds back into
// p and resets their calls.
func (p *encodedPart) collapse(cmds []*Cmd) {
	for i, cmd := range cmds {
		switch call := cmd.call; {
		case p.errs[i] != nil || p.cmds[i].status:
		case call.answer.copied:
			p.replies[i] = encodedReply{copied: true, bytes: call.decoder.readyBytes, text: call.decoder.readyText}
		case p.replies[i].copied || !bytes.Equal(p.replies[i].bytes, call.answer.reply):
			p.replies[i] = encodedReply{bytes: p.keep(call.answer.reply)}
		}
		cmd.call.reset()
	}
}

// send sends the commands of p and fills p.errs. It returns false if some of the failed commands
// may still need a retry.
func (p *encodedPart) send(ctx context.Context, call *retry.Record, o *CallOptions) (final bool) {
	p.errs, p.Budget = slices.Grow(p.errs, len(p.cmds))[:len(p.cmds)], min(o.Budget, math.MaxInt16)
	if p.decodes {
		p.replies = slices.Grow(p.replies, len(p.cmds))[:len(p.cmds)]
	}
	if p.publishes {
		p.node.notePublish()
	}
	s := &p.submission
	s.Context = ctx
	s.Encoded = &p.Encoded
	s.State = call.Submission()
	s.Timeout, s.FailFast = max(o.Timeout, 0), s.FailFast || o.FailFast
	return p.node.engine.DoBatch(s, nil, p.errs) == nil || inorder.Final(s, p.errs)
}

// retry makes all outcomes of p final, after send has returned false. r is the router that selected
// p.node, or nil.
func (p *encodedPart) retry(ctx context.Context, call *retry.Record, r *router, o *CallOptions) {
	// The calls come from a batch of their own, because the parts for several primaries can be
	// retried at once.
	b := pipelineBatches.Get().(*pipelineBatch)
	b.count = len(p.cmds)
	partRange{p, 0, b.count}.expand(b, o)
	p.node.recoverPart(ctx, call, r, p, b.cmds)
	p.collapse(b.cmds)
	b.release()
}

// release recycles p, unless the engine still refers to it.
func (p *encodedPart) release() {
	for _, b := range p.blocks {
		replyBlocks.Put(b)
	}
	for _, b := range p.large {
		sizedpool.Put(b)
	}
	if len(p.blocks)+len(p.large) > 0 {
		p.blocks = slices.Delete(p.blocks, 0, len(p.blocks))
		p.free = nil
		p.large = slices.Delete(p.large, 0, len(p.large))
	}
	clear(p.cmds)
	clear(p.errs)
	if p.decodes {
		clear(p.replies)
		p.replies, p.decodes = p.replies[:0], false
	}
	retained := p.submission.Retained
	p.node, p.publishes = nil, false
	p.cmds = p.cmds[:0]
	p.errs = p.errs[:0]
	p.submission = attempt.Pipeline{}
	if !retained {
		if p.own != nil {
			p.returnLarge()
		} else if p.trimmed != nil {
			sizedpool.Put(p.trimmed)
			p.Bytes = p.small
			p.trimmed, p.small = nil, nil
		}
		p.Reset()
		encodedParts.Put(p)
	}
}
