package redis

import (
	"unsafe"

	"github.com/fdengine/fullduplex/redis/internal/command"
)

// A borrowed value is passed as a string that aliases the caller's memory, because the engine keeps
// strings by reference (see fdengine.Splitter). The engine does not read the string after the
// command's reply has arrived.

// keepReferenced turns the referenced values of c into strings, and reports whether c has borrowed
// any. A read command never borrows: it can be sent to two servers, and one write may still be
// pending when the other server replies.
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

// dropBorrowed clears the references to borrowed values, which are not needed to decode the
// replies. All commands of b must already have their outcomes.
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

// copyAllButLast copies all borrowed values of c except the last. The engine keeps only the last
// value by reference, and would otherwise copy the rest itself, growing its buffer for each value.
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
