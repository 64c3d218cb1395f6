// Package textfile reads text as editors and shells save it: UTF-8 with or
// without a byte order mark (BOM), or UTF-16 with one.
package textfile

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"os"
	"unicode/utf16"
	"unicode/utf8"
)

var (
	errUTF16 = errors.New("invalid or truncated UTF-16 text: save the file as UTF-8")
	errUTF32 = errors.New("UTF-32 text is not supported: save the file as UTF-8")
)

// Read returns the whole of a small file, decoded as by NewReader.
func Read(name string) ([]byte, error) {
	b, err := os.ReadFile(name)
	if err != nil {
		return nil, err
	}
	if b, err = io.ReadAll(NewReader(bytes.NewReader(b))); err != nil {
		return nil, fmt.Errorf("%s: %w", name, err)
	}
	return b, nil
}

// NewReader drops a leading BOM and converts UTF-16 to UTF-8. Input without
// a BOM passes through unchanged, whether or not it is text.
func NewReader(r io.Reader) io.Reader { return &reader{in: bufio.NewReader(r)} }

// FromUTF16 is like NewReader, but leaves UTF-8 input unchanged, including its BOM.
func FromUTF16(r io.Reader) io.Reader { return &reader{in: bufio.NewReader(r), keepBOM: true} }

type reader struct {
	keepBOM bool
	in      *bufio.Reader
	started bool
	order   binary.ByteOrder // nil unless the input is UTF-16
	decoded bytes.Buffer
	err     error
}

func (r *reader) Read(p []byte) (int, error) {
	if !r.started {
		r.started = true
		switch {
		case !r.keepBOM && r.skip("\xef\xbb\xbf"):
		case r.skip("\xff\xfe\x00\x00"), r.skip("\x00\x00\xfe\xff"):
			r.err = errUTF32
		case r.skip("\xff\xfe"):
			r.order = binary.LittleEndian
		case r.skip("\xfe\xff"):
			r.order = binary.BigEndian
		}
	}
	if r.order == nil && r.err == nil {
		return r.in.Read(p)
	}
	for r.err == nil && (r.decoded.Len() == 0 || r.decoded.Len() < len(p) && r.in.Buffered() >= 4) {
		var c rune
		if c, r.err = r.char(); r.err == nil {
			r.decoded.WriteRune(c)
			r.decodeBuffered()
		}
	}
	if r.decoded.Len() > 0 {
		return r.decoded.Read(p)
	}
	return 0, r.err
}

// skip consumes mark if the input starts with it. It compares byte by byte
// so that a short first line on a pipe does not block.
func (r *reader) skip(mark string) bool {
	for n := 1; n <= len(mark); n++ {
		b, err := r.in.Peek(n)
		if err != nil && err != io.EOF {
			r.err = err
		}
		if string(b) != mark[:n] {
			return false
		}
	}
	r.in.Discard(len(mark))
	return true
}

// decodeBuffered converts the buffered input up to its first surrogate.
func (r *reader) decodeBuffered() {
	b, _ := r.in.Peek(r.in.Buffered())
	out, n := r.decoded.AvailableBuffer(), 0
	for ; n+2 <= len(b); n += 2 {
		c := rune(r.order.Uint16(b[n:]))
		if utf16.IsSurrogate(c) {
			break
		}
		out = utf8.AppendRune(out, c)
	}
	r.decoded.Write(out)
	r.in.Discard(n)
}

func (r *reader) char() (rune, error) {
	c, err := r.unit()
	if err != nil || !utf16.IsSurrogate(c) {
		return c, err
	}
	low, err := r.unit()
	if err != nil && err != io.EOF {
		return 0, err
	}
	c = utf16.DecodeRune(c, low)
	if c == utf8.RuneError {
		return 0, errUTF16
	}
	return c, nil
}

func (r *reader) unit() (rune, error) {
	b, err := r.in.Peek(2)
	if len(b) == 1 && err == io.EOF {
		err = errUTF16
	}
	if err != nil {
		return 0, err
	}
	c := rune(r.order.Uint16(b))
	r.in.Discard(2)
	return c, nil
}
