package redis

import (
	"cmp"
	"fmt"
	"strings"

	"github.com/fdengine/fullduplex/proto/resp"
	"github.com/fdengine/fullduplex/redis/internal/command"
	"github.com/fdengine/fullduplex/redis/internal/failure"
)

// The methods in this file append arguments. The table in internal/typedgen refers to them by name.

// reject fails the call before it is sent. The reason must not quote keys or values.
func (c *typedCall) reject(reason string) *typedCall {
	if c.invalid == nil {
		name := strings.ReplaceAll(c.cmd.entry.Word, "|", " ")
		c.invalid = failure.NotSent(nil, fmt.Errorf("%w for %s: %s", ErrInvalidArgument, name, reason))
	}
	return c
}

// next increments the argument count and returns the buffer to append the argument to. size is its
// approximate length in bytes.
func (c *typedCall) next(size int) []byte {
	c.cmd.args.N++
	return c.reserveRequest(size)
}

// str appends a string argument. It copies s, which therefore does not escape to the heap.
func (c *typedCall) str(s string) *typedCall {
	c.cmd.args.Enc = resp.AppendBulkString(c.next(len(s)), s)
	return c
}

func (c *typedCall) strs(all []string) *typedCall {
	for _, s := range all {
		c.str(s)
	}
	return c
}

// value appends a data argument, one that is not needed to route the command. A large one is
// referenced instead of copied. A pipeline that does not borrow the value copies it in
// Pipeline.add, before the typed method returns.
func (c *typedCall) value(s string) *typedCall {
	if !c.references(len(s)) {
		return c.str(s)
	}
	return c.reference(len(s), command.Payload{String: s})
}

func (c *typedCall) valueBytes(b []byte) *typedCall {
	if !c.references(len(b)) {
		c.cmd.args.Enc = resp.AppendBulk(c.next(len(b)), b)
		return c
	}
	return c.reference(len(b), command.Payload{Bytes: b})
}

// references reports whether a value of that size is kept by reference.
func (c *typedCall) references(size int) bool {
	from := referenceFrom
	if c.borrows {
		from = command.LargeFrom
	}
	return size >= from && len(c.more.Payloads) < maxReferences
}

func (c *typedCall) reference(size int, payload command.Payload) *typedCall {
	c.cmd.args.Enc, c.cmd.args.Extra = c.next(0), &c.more
	c.cmd.args.AddPayload(size, payload)
	return c
}

// copyReferenced replaces the references to the caller's values with copies.
func (c *typedCall) copyReferenced() {
	if a := &c.cmd.args; len(a.Payloads()) > 0 {
		a.Enc = c.reserveRequest(a.Size() - len(a.Enc))
		a.Inline()
	}
}

// anySlots appends keys that may be in different cluster slots, and marks the command as one that
// may be split into one command per slot.
func (c *typedCall) anySlots(keys []string) *typedCall {
	c.cmd.split = true
	return c.strs(keys)
}

// skipEmpty makes the call a no-op if n, the length of a list that the caller passed, is zero.
func (c *typedCall) skipEmpty(n int) *typedCall {
	c.noop = n == 0
	return c
}

// nonEmpty rejects the call if n, the length of its argument list, is zero. The server could
// otherwise mistake a following option for an element.
func (c *typedCall) nonEmpty(n int) *typedCall {
	if n == 0 {
		return c.reject("the list of keys or elements is empty")
	}
	return c
}

func (c *typedCall) values(all []string) *typedCall {
	for _, s := range all {
		c.value(s)
	}
	return c
}

func (c *typedCall) valuesBytes(all [][]byte) *typedCall {
	for _, b := range all {
		c.valueBytes(b)
	}
	return c
}

// alternating appends a list in which names alternate with their values.
func (c *typedCall) alternating(all []string) *typedCall {
	if len(all)%2 != 0 {
		return c.reject("the last key or field has no value")
	}
	for i := 0; i < len(all); i += 2 {
		c.str(all[i]).value(all[i+1])
	}
	return c
}

func (c *typedCall) countedPairs(all []string) *typedCall {
	return c.count(len(all) / 2).alternating(all)
}

func (c *typedCall) pairs(all map[string]string) *typedCall {
	for name, s := range all {
		c.str(name).value(s)
	}
	return c
}

func (c *typedCall) pairsBytes(all map[string][]byte) *typedCall {
	for name, b := range all {
		c.str(name).valueBytes(b)
	}
	return c
}

func (c *typedCall) count(n int) *typedCall { return c.int(int64(n)) }

func (c *typedCall) int(n int64) *typedCall {
	c.cmd.args.Enc = resp.AppendBulkInt(c.next(0), n)
	return c
}

func (c *typedCall) ints(all []int64) *typedCall {
	for _, n := range all {
		c.int(n)
	}
	return c
}

func (c *typedCall) uint(n uint64) *typedCall {
	c.cmd.args.Enc = resp.AppendBulkUint(c.next(0), n)
	return c
}

func (c *typedCall) float(f float64) *typedCall {
	c.cmd.args.Enc = resp.AppendBulkFloat(c.next(0), f)
	return c
}

func (c *typedCall) flag(word string, on bool) *typedCall {
	if on {
		c.str(word)
	}
	return c
}

// word appends a keyword unless it is empty.
func (c *typedCall) word(word string) *typedCall { return c.flag(word, word != "") }

// strOption appends an option unless its value is empty.
func (c *typedCall) strOption(word, s string) *typedCall {
	if s != "" {
		c.str(word).str(s)
	}
	return c
}

// intOption appends an option unless its value is zero.
func (c *typedCall) intOption(word string, n int64) *typedCall {
	if n != 0 {
		c.str(word).int(n)
	}
	return c
}

// validOption appends an option if n is Valid, even if its value is zero.
func (c *typedCall) validOption(word string, n Optional[int64]) *typedCall {
	if n.Valid {
		c.str(word).int(n.Value)
	}
	return c
}

// limit appends a LIMIT option, in which a count of zero means all.
func (c *typedCall) limit(offset, count int64) *typedCall {
	if offset != 0 || count != 0 {
		c.str("LIMIT").int(offset).int(cmp.Or(count, -1))
	}
	return c
}
