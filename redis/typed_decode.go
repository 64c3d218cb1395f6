package redis

import (
	"bytes"
	"strings"

	"github.com/fdengine/fullduplex/carry"
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/proto/resp"
)

// decoder reads the reply of a typed call in RESP2 or RESP3. It keeps the first error, and its
// results never alias the frame. The table in internal/typedgen refers to its methods by name.
type decoder struct {
	ready      bool // the reply was already copied to readyText or readyBytes
	readyText  string
	readyBytes []byte

	inSeconds bool // the reply is in seconds, because an older command was sent in place of the millisecond one

	r   resp.Reader
	err error
}

// decodeCall returns the result of an answered call, or the zero value and an error.
func decodeCall[T any](c *typedCall, decode func(*decoder) T) (zero T, err error) {
	d := &c.decoder
	switch hit := c.cmd.cached; {
	case hit != nil && hit.Text != "" && c.direct == directText:
		d.ready, d.readyText = true, hit.Text
	case hit != nil:
		c.answer.reply = append(c.reserve(&c.reply, c.answer.replyBuffer(), len(hit.Frame)), hit.Frame...)
		d.r = resp.NewReader(c.answer.reply)
	case !c.answer.answered:
		return zero, ErrNoReply
	case c.answer.copied:
		d.ready = true
	default:
		d.r = resp.NewReader(c.answer.reply)
	}
	v := decode(d)
	c.decoded = c.decoded || !d.ready || d.err != nil
	if d.err == nil {
		return v, nil
	}
	return zero, d.failure()
}

func (d *decoder) failure() error {
	if d.err == resp.ErrNull {
		return Nil
	}
	err := publicError(d.err)
	if fdengine.FateOf(err) != carry.Answered {
		return &fdengine.CallError{Fate: carry.Answered, Cause: err}
	}
	return err
}

func (d *decoder) fail(err error) {
	if d.err == nil {
		d.err = err
	}
}

func (d *decoder) status() struct{} { return struct{}{} }

// view returns a scalar without copying it.
func (d *decoder) view() []byte {
	b, err := d.r.Bytes()
	d.fail(err)
	return b
}

func (d *decoder) text() string {
	if d.ready {
		return d.readyText
	}
	return string(d.view())
}

func (d *decoder) textBytes() []byte {
	if d.ready {
		return d.readyBytes
	}
	return bytes.Clone(d.view())
}

func (d *decoder) int() int64 {
	n, err := d.r.Int()
	d.fail(err)
	return n
}

// array enters an array or set and returns its length.
func (d *decoder) array() int {
	n, err := d.r.Array()
	d.fail(err)
	return n
}

func decodeN[T any](d *decoder, n int, element func(*decoder) T) []T {
	all := make([]T, n)
	for i := 0; i < n && d.err == nil; i++ {
		all[i] = element(d)
	}
	return all
}

func decodeList[T any](d *decoder, element func(*decoder) T) []T {
	return decodeN(d, d.array(), element)
}

func decodeOptionals[T any](d *decoder, element func(*decoder) T) []Optional[T] {
	all := make([]Optional[T], d.array())
	for i := range all {
		if !d.r.Null() {
			all[i] = Optional[T]{element(d), true}
		}
	}
	return all
}

func (d *decoder) optTexts() []Optional[string] { return decodeOptionals(d, (*decoder).text) }

func (d *decoder) optTextsBytes() []Optional[[]byte] { return decodeOptionals(d, (*decoder).textBytes) }

func (d *decoder) optInts() []Optional[int64] { return decodeOptionals(d, (*decoder).int) }

func (d *decoder) optFloats() []Optional[float64] { return decodeOptionals(d, (*decoder).float) }

func (d *decoder) texts() []string { return decodeList(d, (*decoder).text) }

func (d *decoder) textsBytes() [][]byte { return decodeList(d, (*decoder).textBytes) }

func (d *decoder) ints() []int64 { return decodeList(d, (*decoder).int) }

func (d *decoder) bools() []bool { return decodeList(d, (*decoder).bool) }

func (d *decoder) float() float64 {
	f, err := d.r.Float()
	d.fail(err)
	return f
}

// bool reads a boolean. It returns false for a null, the reply to a conditional write that wrote
// nothing.
func (d *decoder) bool() bool {
	if d.r.Null() {
		return false
	}
	b, err := d.r.Bool()
	d.fail(err)
	return b
}

func (d *decoder) textOrEmpty() string {
	if d.r.Null() {
		return ""
	}
	return d.text()
}

// tuple reads the header of an array of at least n elements, and returns how many elements it has
// beyond n.
func (d *decoder) tuple(n int) (extra int) {
	extra = d.array() - n
	if extra < 0 {
		d.fail(&resp.TypeMismatch{Got: resp.TypeArray, Want: "a longer array"})
	}
	return extra
}

func (d *decoder) skip(n int) {
	for range n {
		d.fail(d.r.Skip())
	}
}

// fields iterates over a map reply and calls read with each name whose value is not null. If read
// does not consume the value, fields skips it.
func (d *decoder) fields(read func(name []byte) (consumed bool)) {
	for n := d.array() / 2; n > 0 && d.err == nil; n-- {
		if name := d.view(); !d.r.Null() && !read(name) {
			d.skip(1)
		}
	}
}

// decodePairs reads a map, a flat array or an array of pairs; which one depends on the protocol.
// The pair function reads two values, of which the first is a scalar.
func decodePairs[T any](d *decoder, pair func(*decoder) T) []T {
	n := d.array()
	if n == 0 || d.r.Type() != resp.TypeArray {
		return decodeN(d, n/2, pair)
	}
	return decodeN(d, n, func(d *decoder) T {
		defer d.skip(d.tuple(2))
		return pair(d)
	})
}

func decodeMap[T any](d *decoder, value func(*decoder) T) map[string]T {
	n := d.array() / 2
	all := make(map[string]T, n)
	for range n {
		name := d.text()
		all[name] = value(d)
	}
	return all
}

func (d *decoder) intMap() map[string]int64 { return decodeMap(d, (*decoder).int) }

// infoMap reads the reply to INFO.
func (d *decoder) infoMap() map[string]map[string]string {
	all, section := map[string]map[string]string{}, ""
	for line := range strings.Lines(d.text()) {
		line = strings.TrimRight(line, "\r\n")
		if title, ok := strings.CutPrefix(line, "# "); ok {
			section = title
		} else if field, value, ok := strings.Cut(line, ":"); ok {
			if all[section] == nil {
				all[section] = map[string]string{}
			}
			all[section][field] = value
		}
	}
	return all
}
