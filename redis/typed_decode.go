package redis

import (
	"bytes"

	"github.com/fdengine/fullduplex/carry"
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/proto/resp"
)

// decoder reads the reply of a typed call in either protocol. The first error sticks, and results
// never alias the frame. The table in internal/typedgen refers to its methods by name.
type decoder struct {
	r   resp.Reader
	err error

	ready      bool // the whole reply is in the field that the call's directForm names
	readyText  string
	readyBytes []byte
}

// decodeCall returns the result of an answered call, or the zero value and an error.
func decodeCall[T any](c *typedCall, decode func(*decoder) T) (zero T, err error) {
	d := &c.decoder
	switch hit := c.cmd.cached; {
	case hit != nil && hit.text != "" && c.direct == directText:
		d.ready, d.readyText = true, hit.text
	case hit != nil:
		c.answer.reply = append(c.reply.reserve(&replyBuffers, c.answer.room(), len(hit.frame)), hit.frame...)
		d.r = resp.NewReader(c.answer.reply)
	case !c.answer.answered:
		return zero, ErrNoReply
	default:
		d.r = resp.NewReader(c.answer.reply)
	}
	if v := decode(d); d.err == nil {
		return v, nil
	}
	return zero, d.failure()
}

func (d *decoder) failure() error {
	if d.err == resp.ErrNull {
		return Nil
	}
	err := own(d.err)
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
