package redis

import (
	"context"
	"errors"
	"time"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/proto/resp"
)

// The methods here read the reply of a completed command, any number of times, by one goroutine at
// a time. Each returns ErrNoReply when there is none, the *ServerError when the reply is one, Nil
// when it is null, and a *resp.TypeMismatch when it is something else than asked for.

// Reader reads replies that the other methods do not fit. What it returns is valid until Reset.
func (c *Cmd) Reader() (resp.Reader, error) {
	if r := c.cached; r != nil { // copied, because it is shared and the caller may modify the result
		c.forget()
		c.answered, c.reply = true, append(c.room(), r.Frame...)
	}
	if !c.replied() {
		return resp.Reader{}, ErrNoReply
	}
	if c.err != nil {
		return resp.Reader{}, c.err
	}
	return resp.NewReader(c.reply), nil
}

// As reads the reply with f, which takes one value off a reader: (*resp.Reader).Int, or a function
// that goes through a reply of many values in the order of the wire. What f returns may alias the
// reply, which is valid until Reset.
func As[T any](c *Cmd, f func(*resp.Reader) (T, error)) (v T, err error) {
	r, err := c.Reader()
	if err == nil {
		v, err = f(&r)
	}
	return v, publicError(err)
}

// Err is the error reply, or ErrNoReply; nil when there is another reply, also for a null.
func (c *Cmd) Err() error {
	_, err := c.Reader()
	return err
}

// Int64 is an integer, or text that is one.
func (c *Cmd) Int64() (n int64, err error) {
	r, err := c.Reader() // As would have to allocate it, here and in the next ones
	if err == nil {
		n, err = r.Int()
	}
	return n, publicError(err)
}

// Float64 is a double or integer, or text that is one.
func (c *Cmd) Float64() (f float64, err error) {
	r, err := c.Reader()
	if err == nil {
		f, err = r.Float()
	}
	return f, publicError(err)
}

// Bool is a boolean, 0 or 1, or OK; false for a conditional write that has written nothing.
func (c *Cmd) Bool() (ok bool, err error) {
	r, err := c.Reader()
	if err == nil && !c.unwritten() {
		ok, err = r.Bool()
	}
	return ok, publicError(err)
}

// Text is any scalar as a string.
func (c *Cmd) Text() (s string, err error) {
	if c.cached != nil && c.cached.Text != "" {
		return c.cached.Text, nil
	}
	r, err := c.Reader()
	if err == nil {
		s, err = r.Text()
	}
	return s, publicError(err)
}

// Bytes is any scalar as bytes, valid until Reset.
func (c *Cmd) Bytes() (b []byte, err error) {
	r, err := c.Reader()
	if err == nil {
		b, err = r.Bytes()
	}
	return b, publicError(err)
}

// Append appends the bytes of any scalar to dst, which then does not depend on the Cmd. It
// allocates only when dst must grow. After an error dst is returned as it was.
func (c *Cmd) Append(dst []byte) ([]byte, error) {
	b, err := c.Bytes()
	return append(dst, b...), err
}

// SliceOf is an array or set whose elements f reads, such as SliceOf(c, (*resp.Reader).Int). A null
// element is the zero value. A map gives keys and values in turn.
func SliceOf[T any](c *Cmd, f func(*resp.Reader) (T, error)) ([]T, error) {
	return As(c, func(r *resp.Reader) ([]T, error) { return sliceOf(r, (*resp.Reader).Array, f) })
}

func sliceOf[T any](r *resp.Reader, enter func(*resp.Reader) (int, error), f func(*resp.Reader) (T, error)) ([]T, error) {
	n, err := enter(r)
	if err != nil {
		return nil, err
	}
	out := make([]T, n)
	for i := range out {
		if out[i], err = orZero(r, f); err != nil {
			return nil, err
		}
	}
	return out, nil
}

// orZero reads a value with f; a null is the zero value.
func orZero[T any](r *resp.Reader, f func(*resp.Reader) (T, error)) (v T, err error) {
	if r.Null() {
		return v, nil
	}
	return f(r)
}

// Strings is an array or set of scalars; null is empty. A map gives keys and values in turn, and so
// does an array of pairs, which version 3 has where version 2 answers them in turn.
func (c *Cmd) Strings() ([]string, error) {
	return As(c, func(r *resp.Reader) ([]string, error) { return sliceOf(r, (*resp.Reader).Flat, (*resp.Reader).Text) })
}

// Slice is an array or set of anything, as Any describes; a map gives keys and values in turn. Types
// are as the server sends them: see Map.
func (c *Cmd) Slice() ([]any, error) { return SliceOf(c, anything) }

// MapOf is a map with text as keys, or an array that stands for one, whose values f reads: HGETALL
// is MapOf(c, (*resp.Reader).Text), and a ZRANGE with scores, which version 3 answers with an array
// of pairs, MapOf(c, (*resp.Reader).Float). A null value is the zero value; of two equal keys the
// later one stays.
func MapOf[T any](c *Cmd, f func(*resp.Reader) (T, error)) (map[string]T, error) {
	return As(c, func(r *resp.Reader) (map[string]T, error) { return mapOf(r, f) })
}

func mapOf[T any](r *resp.Reader, f func(*resp.Reader) (T, error)) (map[string]T, error) {
	n, err := r.Map()
	if err != nil {
		return nil, err
	}
	out := make(map[string]T, n)
	for range n {
		k, err := r.Text()
		if err != nil {
			return nil, err
		}
		if out[k], err = orZero(r, f); err != nil {
			return nil, err
		}
	}
	return out, nil
}

// StringMap is a map of text, such as HGETALL answers; empty when there is no such hash.
func (c *Cmd) StringMap() (map[string]string, error) { return MapOf(c, (*resp.Reader).Text) }

// Map is a map, or an array that stands for one as in MapOf, in the server's order. Its values have the
// type in which the server sends them: a score is a float64 in version 3 of the protocol, which a client
// speaks where the server can, and text such as "1.5" in version 2. MapOf reads either as what it is asked for.
func (c *Cmd) Map() (resp.Map, error) {
	return As(c, func(r *resp.Reader) (resp.Map, error) {
		n, err := r.Map()
		if err != nil {
			return nil, err
		}
		out := make(resp.Map, n)
		for i := range out {
			if out[i].Key, err = r.Any(); err == nil {
				out[i].Value, err = anything(r)
			}
			if err != nil {
				return nil, err
			}
		}
		return out, nil
	})
}

// Any is whatever was replied, as resp.Decode describes, but with *ServerErrors; Nil for a null.
func (c *Cmd) Any() (any, error) {
	return As(c, func(r *resp.Reader) (any, error) {
		if r.Null() {
			return nil, resp.ErrNull
		}
		return anything(r)
	})
}

func anything(r *resp.Reader) (any, error) {
	v, err := r.Any()
	return ownValue(v), err
}

// ownValue makes *ServerErrors of the errors inside a decoded value, in place.
func ownValue(v any) any {
	switch v := v.(type) {
	case resp.Error:
		return newServerError(v)
	case []any:
		for i := range v {
			v[i] = ownValue(v[i])
		}
	case resp.Map:
		for i := range v {
			v[i].Value = ownValue(v[i].Value)
		}
	}
	return v
}

// Doer sends a command and waits for its reply, as a Client, a Stream and a Conn do.
type Doer interface {
	Do(ctx context.Context, cmd fdengine.Command) error
}

// Ask sends cmd, waits, and returns the reply as read reads it, which is a method of Cmd or a
// function such as Struct:
//
//	name, err := redis.Ask(ctx, c, redis.Get("name"), (*redis.Cmd).Text)
//
// The error is that of Do or of read, whose errors have the fate Answered. A null is Nil, except that
// Bool returns false for a conditional write that wrote nothing.
func Ask[T any](ctx context.Context, d Doer, cmd *Cmd, read func(*Cmd) (T, error)) (v T, err error) {
	if err = d.Do(ctx, cmd); err != nil && !errors.Is(err, Nil) {
		return v, err
	}
	if v, err = read(cmd); fdengine.FateOf(err) != fdengine.Answered {
		err = &fdengine.CallError{Fate: fdengine.Answered, Cause: err}
	}
	return v, err
}

// StreamEntry is an entry of a stream.
type StreamEntry struct {
	ID string
	// Fields are nil when the entry was deleted, or only ids were asked for (JUSTID). Of two equal
	// fields the later one stays.
	Fields map[string]string
}

// Entries are the reply of XRANGE, XREVRANGE and XCLAIM. One that was deleted is missing, or the zero
// value where an old server says null.
func (c *Cmd) Entries() ([]StreamEntry, error) { return As(c, streamEntries) }

// StreamEntries are the reply of XREAD and XREADGROUP, by stream; Nil when there are none.
func (c *Cmd) StreamEntries() (map[string][]StreamEntry, error) { return MapOf(c, streamEntries) }

// Claimed is the reply of XAUTOCLAIM: the id to go on from, "0-0" at the end, and the entries, as
// Entries describes.
func (c *Cmd) Claimed() (next string, entries []StreamEntry, err error) {
	entries, err = As(c, func(r *resp.Reader) (entries []StreamEntry, err error) {
		_, err = r.Array() // a third element has the ids of deleted ones
		if err == nil {
			next, err = r.Text()
		}
		if err == nil {
			entries, err = streamEntries(r)
		}
		return entries, err
	})
	return next, entries, err
}

func streamEntries(r *resp.Reader) ([]StreamEntry, error) {
	return sliceOf(r, (*resp.Reader).Array, streamEntry)
}

func streamEntry(r *resp.Reader) (StreamEntry, error) {
	d, err := streamDelivery(r)
	return d.StreamEntry, err
}

// StreamDelivery is an entry with the history that XREADGROUP reports with its CLAIM option. Idle and
// Deliveries are zero for a new entry, and without that option.
type StreamDelivery struct {
	StreamEntry
	Idle       time.Duration // since the previous delivery
	Deliveries int64         // before this one
}

// StreamDeliveries is StreamEntries with the delivery history of each entry.
func (c *Cmd) StreamDeliveries() (map[string][]StreamDelivery, error) {
	return MapOf(c, func(r *resp.Reader) ([]StreamDelivery, error) {
		return sliceOf(r, (*resp.Reader).Array, streamDelivery)
	})
}

func streamDelivery(r *resp.Reader) (d StreamDelivery, err error) {
	if r.Type() != resp.TypeArray {
		d.ID, err = r.Text()
		return d, err
	}
	n, err := r.Array()
	if err == nil && n < 2 {
		err = &resp.TypeMismatch{Got: resp.TypeArray, Want: "a stream entry"}
	}
	for i := 0; i < n && err == nil; i++ {
		switch {
		case i == 0:
			d.ID, err = r.Text()
		case i == 1:
			d.Fields, err = orZero(r, func(r *resp.Reader) (map[string]string, error) { return mapOf(r, (*resp.Reader).Text) })
		case i == 2 && n >= 4:
			var millis int64
			millis, err = r.Int()
			d.Idle = time.Duration(millis) * time.Millisecond
		case i == 3:
			d.Deliveries, err = r.Int()
		default: // added by a newer server
			err = r.Skip()
		}
	}
	return d, err
}
