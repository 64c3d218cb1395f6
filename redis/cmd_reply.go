package redis

import (
	"context"
	"errors"
	"time"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/proto/resp"
)

// The methods in this file read the reply of a completed command. They may be called repeatedly, by
// one goroutine at a time. Each returns ErrNoReply if there is no reply, the *ServerError for an
// error reply, Nil for a null, and a *resp.TypeMismatch for a reply of the wrong type.

// Reader returns a low-level reader for the reply, for shapes that the other methods do not cover.
// The data that it returns is valid until Reset.
func (c *Cmd) Reader() (resp.Reader, error) {
	if r := c.cached; r != nil { // copy the cached reply, since the caller may modify the result
		c.clearReply()
		c.answered, c.reply = true, append(c.replyBuffer(), r.Frame...)
	}
	if !c.replied() {
		return resp.Reader{}, ErrNoReply
	}
	if c.err != nil {
		return resp.Reader{}, c.err
	}
	return resp.NewReader(c.reply), nil
}

// As decodes c's reply with f, which consumes one value from a reader. f may be a method such as
// (*resp.Reader).Int, or a function that reads an aggregate reply in wire order. The result may
// alias the reply, which is valid until Reset.
func As[T any](c *Cmd, f func(*resp.Reader) (T, error)) (v T, err error) {
	r, err := c.Reader()
	if err == nil {
		v, err = f(&r)
	}
	return v, publicError(err)
}

// Err returns the error reply, or ErrNoReply if there is no reply. It returns nil for any other
// reply, including a null. It describes only the last send: to learn whether the command may have
// run, pass the error of Do, or its element of DoBatch's errs, to fdengine.FateOf.
func (c *Cmd) Err() error {
	_, err := c.Reader()
	return err
}

// Int64 returns the reply as an integer. It also parses numeric text.
func (c *Cmd) Int64() (n int64, err error) {
	// Do not use the As function here: it would move the reader to the heap.
	r, err := c.Reader()
	if err == nil {
		n, err = r.Int()
	}
	return n, publicError(err)
}

// Float64 returns a double or integer reply as a float64. It also parses numeric text.
func (c *Cmd) Float64() (f float64, err error) {
	r, err := c.Reader()
	if err == nil {
		f, err = r.Float()
	}
	return f, publicError(err)
}

// Bool returns a boolean, 0, 1 or OK reply as a bool. It returns false for a conditional write that
// wrote nothing.
func (c *Cmd) Bool() (ok bool, err error) {
	r, err := c.Reader()
	if err == nil && !c.unwritten() {
		ok, err = r.Bool()
	}
	return ok, publicError(err)
}

// Text returns any scalar reply as a string.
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

// Bytes returns any scalar reply as bytes, which are valid until Reset.
func (c *Cmd) Bytes() (b []byte, err error) {
	r, err := c.Reader()
	if err == nil {
		b, err = r.Bytes()
	}
	return b, publicError(err)
}

// Append appends a copy of any scalar reply to dst. It allocates only if dst must grow. On error,
// it returns dst unchanged.
func (c *Cmd) Append(dst []byte) ([]byte, error) {
	b, err := c.Bytes()
	return append(dst, b...), err
}

// SliceOf decodes an array or set reply, reading each element with f, for example
// (*resp.Reader).Int. A null element becomes the zero value. A map reply yields alternating keys
// and values.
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

// orZero reads a value with f, or returns the zero value for a null.
func orZero[T any](r *resp.Reader, f func(*resp.Reader) (T, error)) (v T, err error) {
	if r.Null() {
		return v, nil
	}
	return f(r)
}

// Strings returns an array or set of scalars as strings; a null element becomes "". A map reply
// yields alternating keys and values. An array of pairs is flattened too, so that RESP3 and RESP2
// give the same result.
func (c *Cmd) Strings() ([]string, error) {
	return As(c, func(r *resp.Reader) ([]string, error) { return sliceOf(r, (*resp.Reader).Flat, (*resp.Reader).Text) })
}

// Slice returns the elements of an array or set reply, each decoded as by Any. A map reply yields
// alternating keys and values. The Go types depend on the protocol version; see Map.
func (c *Cmd) Slice() ([]any, error) { return SliceOf(c, anything) }

// MapOf decodes a map reply with text keys, reading each value with f. It also accepts an array of
// pairs, or of alternating keys and values. For example, use MapOf(c, (*resp.Reader).Text) for
// HGETALL, and MapOf(c, (*resp.Reader).Float) for a ZRANGE with scores. A null value becomes the
// zero value. If a key repeats, its last value wins.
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

// StringMap returns a map reply, such as that of HGETALL, as strings. The map is empty if the hash
// does not exist.
func (c *Cmd) StringMap() (map[string]string, error) { return MapOf(c, (*resp.Reader).Text) }

// Map returns the pairs of a map reply in the server's order. It accepts the same arrays as MapOf.
// Values keep the type that the server sent: a score is a float64 in RESP3, which the client uses
// if the server supports it, and text such as "1.5" in RESP2. Use MapOf to get the same type with
// both.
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

// Any returns a reply of any type, decoded as by resp.Decode, except that nested errors are
// *ServerError values. It returns Nil for a null.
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
	return convertErrors(v), err
}

// convertErrors replaces each resp.Error inside a decoded value with a *ServerError, in place.
func convertErrors(v any) any {
	switch v := v.(type) {
	case resp.Error:
		return newServerError(v)
	case []any:
		for i := range v {
			v[i] = convertErrors(v[i])
		}
	case resp.Map:
		for i := range v {
			v[i].Value = convertErrors(v[i].Value)
		}
	}
	return v
}

// Doer sends a command and waits for its reply, as a Client, a Stream and a Conn do.
type Doer interface {
	Do(ctx context.Context, cmd fdengine.Command) error
}

// Ask sends cmd, waits for the reply and decodes it with read, which is a method of Cmd or a
// function such as Struct:
//
//	name, err := redis.Ask(ctx, c, redis.Get("name"), (*redis.Cmd).Text)
//
// The error comes from Do or from read; errors from read have the fate Answered. A null reply
// returns Nil, except that Bool returns false for a conditional write that wrote nothing.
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
	// Fields is nil if the entry was deleted, or if only ids were requested (JUSTID). If a field
	// name repeats, its last value wins.
	Fields map[string]string
}

// Entries decodes the reply to XRANGE, XREVRANGE or XCLAIM. A deleted entry is omitted, or is the
// zero value if an old server returns null for it.
func (c *Cmd) Entries() ([]StreamEntry, error) { return As(c, streamEntries) }

// StreamEntries decodes the reply to XREAD or XREADGROUP into entries by stream name. It returns
// Nil if there are no entries.
func (c *Cmd) StreamEntries() (map[string][]StreamEntry, error) { return MapOf(c, streamEntries) }

// Claimed decodes the reply to XAUTOCLAIM. next is the id at which to continue, or "0-0" at the
// end. The entries are decoded as by Entries.
func (c *Cmd) Claimed() (next string, entries []StreamEntry, err error) {
	entries, err = As(c, func(r *resp.Reader) (entries []StreamEntry, err error) {
		_, err = r.Array() // the third element, the ids of deleted entries, is ignored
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
	Idle       time.Duration // time since the previous delivery
	Deliveries int64         // number of earlier deliveries
}

// StreamDeliveries is like StreamEntries, but includes the delivery history of each entry.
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
		default: // skip elements that a newer server may add
			err = r.Skip()
		}
	}
	return d, err
}
