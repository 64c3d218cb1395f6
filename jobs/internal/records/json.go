package records

import (
	"bytes"
	"encoding/json"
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
	compact   bytes.Buffer
}

// NewJSON returns a Reader for a sequence of JSON values. Each element of a top-level array is a
// record of its own. A syntax error ends the input, because the start of the next element is then
// unknown.
func NewJSON(r io.Reader, limit int) Reader { return &array{scanner: newScanner(r, limit)} }

func isSpace(c byte) bool { return c == ' ' || c == '\n' || c == '\r' || c == '\t' }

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
	a.compact.Reset()
	if r.Err = a.checkSize(); r.Err == nil {
		if err := json.Compact(&a.compact, a.buf); err != nil {
			return r, fmt.Errorf("not valid JSON: %w", err)
		}
	}
	r.Data, r.Sum = a.compact.Bytes(), a.sum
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
	depth, quoted, escaped := 0, false, false
	for {
		c, err := a.in.ReadByte()
		literal := depth == 0 && !quoted && a.size > 0
		switch {
		case err == io.EOF && literal && !a.inside:
			return nil
		case err == io.EOF:
			return errTruncated
		case err != nil:
			return err
		case literal && (isSpace(c) || c == ',' || c == ']'):
			return a.in.UnreadByte()
		}
		a.add(c)
		if quoted || !isSpace(c) {
			a.mix(uint64(c))
		}
		switch {
		case escaped:
			escaped = false
		case c == '"':
			quoted = !quoted
		case quoted:
			escaped = c == '\\'
		case c == '{' || c == '[':
			depth++
		case c == '}' || c == ']':
			depth--
		default:
			continue
		}
		if depth <= 0 && !quoted {
			return nil
		}
	}
}
