package records

import (
	"errors"
	"fmt"
	"io"
)

var (
	errTruncated = errors.New("the JSON is truncated: the input ends inside a value or an array")
	errComma     = errors.New("not valid JSON: want one comma between the elements of an array")
)

type array struct {
	scanner
	n         int64
	inside    bool // the reader is inside a top-level array
	needComma bool
	tokenizer Tokenizer
	compact   []byte // buf without the white space between tokens
}

// nesting is the position of a scan inside a value.
type nesting struct {
	depth           int
	quoted, escaped bool
}

// The bytes at which a scan stops, inside and outside a string. Both sets are read-only.
var (
	stringMarks = byteSet{'"': true, '\\': true}
	valueMarks  = byteSet{'"': true, '{': true, '}': true, '[': true, ']': true, ',': true, ' ': true, '\t': true, '\r': true, '\n': true}
)

// NewJSON returns a Reader for a sequence of JSON values. Each element of a top-level array is a
// record of its own. A syntax error ends the input, because the start of the next element is then
// unknown.
func NewJSON(r io.Reader, limit int) Reader { return &array{scanner: newScanner(r, limit)} }

// Next implements Reader.
func (a *array) Next() (Record, error) {
	a.n++
	r := Record{Number: a.n}
	if err := a.seek(); err != nil {
		return r, err
	}
	if err := a.scanValue(); err != nil {
		return r, err
	}
	a.needComma = a.inside
	a.mix('\n')
	if r.Err = a.checkSize(); r.Err == nil {
		if err := a.tokenizer.Validate(a.buf); err != nil {
			return r, fmt.Errorf("not valid JSON: %v", err)
		}
		r.Data = a.compact
	}
	r.Sum = a.sum
	return r, nil
}

// seek advances to the first byte of the next element.
func (a *array) seek() error {
	for {
		switch c, err := a.in.ReadByte(); {
		case err == io.EOF && a.inside:
			return errTruncated
		case err != nil:
			return err
		case isSpace(c):
		case c == '[' && !a.inside, c == ']' && a.inside:
			a.inside, a.needComma = !a.inside, false
		case c == ',' && a.needComma:
			a.needComma = false
		case c == ',' || a.needComma:
			return errComma
		default:
			return a.in.UnreadByte()
		}
	}
}

// scanValue collects one value without validating it.
func (a *array) scanValue() error {
	a.reset()
	a.compact = a.compact[:0]
	var at nesting
	for {
		switch _, err := a.in.Peek(1); {
		case err == io.EOF && at == (nesting{}) && !a.inside:
			return nil
		case err == io.EOF:
			return errTruncated
		case err != nil:
			return err
		}
		block := a.block()
		n, done := a.scanBlock(block, &at)
		a.take(block[:n])
		if done {
			return nil
		}
		if a.size > a.max {
			a.compact = a.compact[:0]
		}
	}
}

// scanBlock hashes and compacts the n bytes of block that belong to the current value, and reports
// whether the value ends there.
func (a *array) scanBlock(block []byte, at *nesting) (n int, done bool) {
	start := 0 // of the bytes that are not in compact yet
	for !done {
		switch {
		case !at.quoted:
			n += a.hashUntil(block[n:], &valueMarks)
		case !at.escaped:
			n += a.hashUntil(block[n:], &stringMarks)
		}
		if n == len(block) {
			break
		}
		c := block[n]
		switch {
		case at.escaped:
			at.escaped = false
		case c == '"':
			at.quoted = !at.quoted
		case at.quoted:
			at.escaped = true
		case at.depth == 0 && a.size+n > 0 && (isSpace(c) || c == ',' || c == ']'): // after a literal
			done = true
			continue
		case isSpace(c):
			a.compact = append(a.compact, block[start:n]...)
			n = len(block) - len(SkipSpace(block[n:]))
			start = n
			continue
		case c == '{' || c == '[':
			at.depth++
		case c == '}' || c == ']':
			at.depth--
		}
		a.mix(uint64(c))
		n++
		done = at.depth <= 0 && !at.quoted
	}
	a.compact = append(a.compact, block[start:n]...)
	return n, done
}
