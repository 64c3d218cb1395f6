package redis

import (
	"github.com/fdengine/fullduplex/proto/resp"
	"github.com/fdengine/fullduplex/redis/internal/command"
)

// enqueueStrings queues a command whose arguments are all strings, by encoding it straight into its
// part. It saves building the command in a typedCall and copying it. It returns nil, and queues nothing,
// if the command needs that general path. The command must satisfy Entry.PlainWith, which the generator
// of the typed methods checks.
func enqueueStrings[T any](p *Pipeline, op *opcode, direct directForm, decode func(*decoder) T, args ...string) *Result[T] {
	if !p.takesStrings(args) {
		return nil
	}
	r := newResult(&p.batch.results, decode)
	p.batch.encodeStrings(op, direct, args, r)
	return r
}

// takesStrings reports whether a command with these arguments can be encoded in place. A cluster needs
// the built command to find its primary, and a large value may have to be borrowed.
func (p *Pipeline) takesStrings(args []string) bool {
	if p.batch == nil {
		p.begin()
	}
	if b := p.batch; !b.encodes || b.route.only == nil || b.building || p.target.settings.Retry != 0 {
		return false
	}
	size := 0
	for _, s := range args {
		size += len(s)
	}
	return size < command.LargeFrom
}

// encodeStrings appends a command to the last part of b. Exec will store its outcome in result.
func (b *pipelineBatch) encodeStrings(op *opcode, direct directForm, args []string, result pendingResult) {
	p, words := b.extend(b.route.only, op.read), op.words+int32(len(args))
	request := append(resp.AppendArrayHeader(p.Bytes, int(words)), op.head...)
	for _, s := range args {
		request = resp.AppendBulkString(request, s)
	}
	size := len(request) - len(p.Bytes)
	p.Bytes = request
	p.End(size, op.entry.Class, false)
	p.record(op.entry, words, direct, result)
	b.count++
}
