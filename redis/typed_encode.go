package redis

import (
	"fmt"
	"strings"

	"github.com/fdengine/fullduplex/proto/resp"
)

// The methods in this file append arguments. The table in internal/typedgen refers to them by name.

// reject fails the call before it is sent. The reason must not quote keys or values.
func (c *typedCall) reject(reason string) *typedCall {
	if c.invalid == nil {
		name := strings.ReplaceAll(c.cmd.entry.word, "|", " ")
		c.invalid = notSent(nil, fmt.Errorf("%w for %s: %s", ErrInvalidArgument, name, reason))
	}
	return c
}

// next counts an argument of about size bytes and returns the buffer to append it to.
func (c *typedCall) next(size int) []byte {
	c.cmd.args.n++
	return c.request.reserve(&requestBuffers, c.cmd.args.enc, size)
}

// str copies s, which therefore does not escape to the heap.
func (c *typedCall) str(s string) *typedCall {
	c.cmd.args.enc = resp.AppendBulkString(c.next(len(s)), s)
	return c
}

func (c *typedCall) strs(all []string) *typedCall {
	for _, s := range all {
		c.str(s)
	}
	return c
}

// value is str for a payload, which routing never reads.
func (c *typedCall) value(s string) *typedCall {
	if len(s) < referenceFrom || len(c.more.large) == maxReferences {
		return c.str(s)
	}
	return c.reference(len(s), largeArg{s: s})
}

func (c *typedCall) valueBytes(b []byte) *typedCall {
	if len(b) < referenceFrom || len(c.more.large) == maxReferences || c.deferred {
		c.cmd.args.enc = resp.AppendBulk(c.next(len(b)), b)
		return c
	}
	return c.reference(len(b), largeArg{b: b})
}

func (c *typedCall) reference(size int, payload largeArg) *typedCall {
	c.cmd.args.enc, c.cmd.args.more = c.next(0), &c.more
	c.cmd.args.addLarge(size, payload)
	return c
}

// anySlots appends keys that a cluster may split by slot.
func (c *typedCall) anySlots(keys []string) *typedCall {
	c.cmd.split = true
	return c.strs(keys)
}

// skipEmpty makes the call a no-op if its list has no elements.
func (c *typedCall) skipEmpty(n int) *typedCall {
	c.noop = n == 0
	return c
}

// nonEmpty rejects an empty list, after which the server could mistake an option for an element.
func (c *typedCall) nonEmpty(n int) *typedCall {
	if n == 0 {
		return c.reject("the list of keys or elements is empty")
	}
	return c
}
