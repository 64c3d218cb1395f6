package redis

import (
	"unsafe"

	"github.com/fdengine/fullduplex/redis/internal/command"
)

// A borrowed value travels as a string that aliases the caller's memory, because the engine keeps a
// string by reference (see fdengine.Splitter). It reads the string only before the command's reply.

// keepReferenced turns the referenced values of c into strings, and reports whether c has borrowed
// any. A read borrows none: it can go to two servers, one of which may get it after the other's reply.
func (c *typedCall) keepReferenced() bool {
	values := c.cmd.args.Payloads()
	if len(values) == 0 || c.cmd.entry.IsRead() {
		return false
	}
	for i := range values {
		if v := &values[i]; v.Bytes != nil {
			v.String, v.Bytes = unsafe.String(&v.Bytes[0], len(v.Bytes)), nil
		}
	}
	return true
}

// dropBorrowed lets go of the borrowed values of a batch whose commands all have their outcomes.
// Decoding their replies needs none.
func (b *pipelineBatch) dropBorrowed() {
	for _, part := range b.parts {
		if !part.submission.Retained { // otherwise the engine may still read them
			clear(part.Payloads)
		}
	}
	for _, cmd := range b.cmds {
		values := cmd.args.Payloads()
		for i := range values {
			values[i].String = ""
		}
	}
}

// copyAllButLast copies the borrowed values of c except the last, which is the only one that the engine
// keeps by reference. It would copy the others into a buffer that grows with each of them.
func (c *typedCall) copyAllButLast() {
	values := c.more.Payloads
	others := len(values) - 1
	if others == 0 {
		return
	}
	last, before := values[others], len(c.cmd.args.Enc)
	values[others], c.more.Payloads = command.Payload{}, values[:others]
	c.copyReferenced()
	last.At += len(c.cmd.args.Enc) - before
	c.more.Payloads = append(c.more.Payloads, last)
}
