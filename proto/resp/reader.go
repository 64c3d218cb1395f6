package resp

import (
	"bytes"
	"math/big"
	"strconv"
)

// Reader reads the values of a whole frame in order. Aggregates are flattened: after Array has
// returned 3, the next three values are its elements. Attributes are skipped. Each method consumes
// exactly one value or aggregate header, even if it returns ErrNull, an Error or a *TypeMismatch,
// so the caller may continue with the next value. It must not continue after a *ProtocolError.
//
// The frame should come from a Scanner, but a Reader checks bounds anyway and never panics on other
// input. It keeps a reference to the frame, and the results of Bytes and Raw alias it. The zero
// Reader is empty.
type Reader struct {
	buf []byte
	pos int
	own bool // buf is a private copy of the frame, which the unpair method may modify
}

// NewReader returns a Reader at the first value of frame, which may hold several frames one after another.
func NewReader(frame []byte) Reader { return Reader{buf: frame} }

// value is one value, or the header of an aggregate.
type value struct {
	t    Type
	text []byte // the line, or the payload of a bulk type
	n    int    // count of an aggregate or length of a bulk; -1 means null
	end  int    // where the next value starts
}

func (v value) null() bool { return v.n < 0 || v.t == TypeNull }

// More reports whether any unread bytes remain.
func (r *Reader) More() bool { return r.pos < len(r.buf) }

// Type returns the type of the next value without consuming it, and skips attributes. It returns 0
// at the end or on invalid input. A RESP2 null has the type TypeBulk or TypeArray.
func (r *Reader) Type() Type {
	v, err := r.peek()
	if err != nil {
		return 0
	}
	return v.t
}

// Null consumes the next value and reports true if it is a RESP2 or RESP3 null. Otherwise it
// consumes nothing.
func (r *Reader) Null() bool {
	v, err := r.peek()
	if err != nil || !v.null() {
		return false
	}
	r.pos = v.end
	return true
}

// Int reads an integer, or a string that holds one.
func (r *Reader) Int() (int64, error) {
	// Fast path for an unsigned integer. It cannot overflow, because short accepts at most 16 digits.
	if b := r.buf[r.pos:]; len(b) > 0 && Type(b[0]) == TypeInt {
		if size := short(b); size > 0 {
			r.pos += size
			n, _ := parseInt(b[1 : size-2])
			return n, nil
		}
	}
	v, err := r.scalar("an integer")
	if err != nil {
		return 0, err
	}
	switch v.t {
	// TypeDouble is accepted because RESP3 sends a sorted set's score as a double, and RESP2 as a
	// string.
	case TypeInt, TypeBulk, TypeSimple, TypeBigNumber, TypeDouble:
		if n, ok := parseInt(v.text); ok {
			return n, nil
		}
	case TypeBool:
		if v.text[0] == 't' {
			return 1, nil
		}
		return 0, nil
	}
	return 0, &TypeMismatch{Got: v.t, Want: "an integer"}
}

// Float reads a double or an integer, or a string that holds one.
func (r *Reader) Float() (float64, error) {
	v, err := r.scalar("a number")
	if err != nil {
		return 0, err
	}
	switch v.t {
	case TypeDouble, TypeInt, TypeBulk, TypeSimple, TypeBigNumber:
		// Ignore range errors: the value is valid RESP, and ParseFloat returns an infinity for it.
		if isFloat(v.text) {
			f, _ := strconv.ParseFloat(string(v.text), 64)
			return f, nil
		}
	}
	return 0, &TypeMismatch{Got: v.t, Want: "a number"}
}

// Bool reads a boolean. It also accepts 0 and 1, as integers or strings, and OK as true.
func (r *Reader) Bool() (bool, error) {
	v, err := r.scalar("a boolean")
	if err != nil {
		return false, err
	}
	switch string(v.text) {
	case "t", "f":
		if v.t == TypeBool {
			return v.text[0] == 't', nil
		}
	case "0", "1":
		return v.text[0] == '1', nil
	case "OK":
		return true, nil
	}
	return false, &TypeMismatch{Got: v.t, Want: "a boolean"}
}

// Bytes reads any scalar and returns its text as sent. A verbatim string is returned without its
// format prefix. The result aliases the frame.
func (r *Reader) Bytes() ([]byte, error) {
	if b, ok := r.fastBytes(); ok {
		return b, nil
	}
	v, err := r.scalar("text")
	if err != nil {
		return nil, err
	}
	return v.text, nil
}

// fastBytes is the fast path of Bytes. It consumes the next value if that is a short simple string,
// such as OK, or a bulk string of less than 10,000 bytes. These are the most common replies.
func (r *Reader) fastBytes() ([]byte, bool) {
	b := r.buf[r.pos:]
	if len(b) < 4 {
		return nil, false
	}
	switch Type(b[0]) {
	case TypeSimple:
		for i := 1; i < min(len(b)-1, 32) && b[i] != '\n'; i++ {
			if b[i] != '\r' {
				continue
			}
			if b[i+1] != '\n' {
				break
			}
			r.pos += i + 2
			return b[1:i:i], true
		}
	case TypeBulk:
		n, at := 0, 1
		for ; at < min(len(b)-1, 5) && '0' <= b[at] && b[at] <= '9'; at++ {
			n = 10*n + int(b[at]-'0')
		}
		from := at + 2
		if n > 0 && b[1] != '0' && from+n+2 <= len(b) && b[at] == '\r' && b[at+1] == '\n' {
			r.pos += from + n + 2
			return b[from : from+n : from+n], true
		}
	}
	return nil, false
}

// Text is like Bytes, but returns a copy as a string.
func (r *Reader) Text() (string, error) {
	b, err := r.Bytes()
	return string(b), err
}

// Array reads the header of an array, set or push and returns the number of values that follow. For
// a map it counts both keys and values, which alternate.
func (r *Reader) Array() (int, error) {
	v, err := r.aggregate("an array")
	if err != nil {
		return 0, err
	}
	if v.t.paired() {
		return 2 * v.n, nil
	}
	return v.n, nil
}

// Flat is like Array for an aggregate of scalars. It also flattens an array of pairs into
// alternating keys and values.
func (r *Reader) Flat() (int, error) {
	n, err := r.Array()
	if r.unpair(n) {
		n *= 2
	}
	return n, err
}

// Map reads the header of a map and returns the number of key-value pairs that follow. It also
// accepts an array of alternating keys and values, as in RESP2, and an array of pairs, as in the
// RESP3 reply to ZRANGE with scores.
func (r *Reader) Map() (int, error) {
	v, err := r.aggregate("a map")
	if err != nil {
		return 0, err
	}
	if v.t == TypeMap || r.unpair(v.n) {
		return v.n, nil
	}
	if v.n%2 != 0 {
		if err := r.skip(v.n); err != nil {
			return 0, err
		}
		return 0, &TypeMismatch{Got: v.t, Want: "a map"}
	}
	return v.n / 2, nil
}

// unpair flattens the next n values if each is an array of two elements, and reports whether it
// did. It overwrites each pair's header with an empty attribute, which has the same length and is
// skipped. The frame is copied before the first such change.
func (r *Reader) unpair(n int) bool {
	for _, open := range []bool{false, true} {
		at := *r
		for range n {
			v, err := at.peek()
			if err != nil || v.t != TypeArray || string(v.text) != "2" {
				return false
			}
			if open {
				copy(r.buf[v.end-len("*2\r\n"):], "|0")
			}
			at.pos = v.end
			if at.skip(2) != nil {
				return false
			}
		}
		if !open && !r.own && n > 0 {
			r.buf, r.own = bytes.Clone(r.buf), true
		}
	}
	return n > 0
}

// Raw consumes one whole value, nested ones included, and returns its bytes without the attributes before it.
// They alias the frame.
func (r *Reader) Raw() ([]byte, error) {
	if _, err := r.peek(); err != nil {
		return nil, err
	}
	from := r.pos
	if err := r.skip(1); err != nil {
		return nil, err
	}
	return r.buf[from:r.pos:r.pos], nil
}

// Skip consumes one whole value, nested ones included.
func (r *Reader) Skip() error { return r.skip(1) }

// skip consumes n whole values. It needs no stack, because it only counts the values that remain.
func (r *Reader) skip(n int) error {
	for n > 0 {
		v, err := r.at()
		if err != nil {
			return err
		}
		r.pos = v.end
		if v.t != TypeAttribute {
			n--
		}
		if v.t.shape() == aggregate && v.n > 0 {
			n += v.n
			if v.t.paired() {
				n += v.n
			}
		}
		if n > (len(r.buf)-r.pos)/minValue {
			return r.short()
		}
	}
	return nil
}

// scalar consumes the next value, which must be neither null, error nor aggregate.
func (r *Reader) scalar(want string) (value, error) {
	v, err := r.peek()
	if err != nil {
		return v, err
	}
	if v.t.shape() == aggregate && !v.null() {
		if err := r.skip(1); err != nil {
			return v, err
		}
		return v, &TypeMismatch{Got: v.t, Want: want}
	}
	r.pos = v.end
	return v, v.fault()
}

// aggregate consumes the header of the next value, which must be an aggregate and not null.
func (r *Reader) aggregate(want string) (value, error) {
	v, err := r.peek()
	if err != nil {
		return v, err
	}
	r.pos = v.end
	if err := v.fault(); err != nil {
		return v, err
	}
	if v.t.shape() != aggregate {
		return v, &TypeMismatch{Got: v.t, Want: want}
	}
	if v.n > (len(r.buf)-r.pos)/minValue {
		return v, r.short()
	}
	return v, nil
}

// fault returns ErrNull if v is null, an Error if v is an error reply, and otherwise nil.
func (v value) fault() error {
	switch {
	case v.null():
		return ErrNull
	case v.t == TypeError || v.t == TypeBulkError:
		return Error(v.text)
	}
	return nil
}

// bigInt reads the text of a big number.
func bigInt(b []byte) (*big.Int, bool) { return new(big.Int).SetString(string(b), 10) }
