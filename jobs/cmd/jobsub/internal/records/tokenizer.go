package records

import (
	"bytes"
	"encoding/json/jsontext"
	"errors"
	"fmt"

	quick "github.com/fdengine/fullduplex/internal/jsontext"
)

// lenient accepts what encoding/json accepts: payloads are passed on, not interpreted.
var lenient = []jsontext.Options{jsontext.AllowDuplicateNames(true), jsontext.AllowInvalidUTF8(true)} // read-only

// Tokenizer validates JSON values in memory, without copying them. The zero value is ready for use.
type Tokenizer struct {
	decoder jsontext.Decoder
	in      bytes.Buffer // the decoder reads a Buffer in place
}

// Cut splits text into its first JSON value, without leading space, and the rest. If text ends too
// early, the error matches io.EOF or io.ErrUnexpectedEOF.
func (t *Tokenizer) Cut(text []byte) (value, rest []byte, err error) {
	bare := SkipSpace(text)
	if n := quick.ValueLen(bare, quickDepth); n > 0 {
		return bare[:n], bare[n:], nil
	}
	return t.decode(text)
}

// quickDepth is the maximum nesting depth that the fast path of Cut handles.
const quickDepth = 100

// decode is the slow path of Cut. It produces the error messages and handles deeper nesting.
func (t *Tokenizer) decode(text []byte) (value, rest []byte, err error) {
	t.in = *bytes.NewBuffer(text)
	t.decoder.Reset(&t.in, lenient...)
	if value, err = t.decoder.ReadValue(); err != nil {
		if syntax, ok := errors.AsType[*jsontext.SyntacticError](err); ok {
			err = syntax.Err // its position is relative to text, not to the input
		}
		return nil, nil, err
	}
	end := int(t.decoder.InputOffset())
	return text[end-len(value) : end], text[end:], nil
}

// Validate returns an error unless text is exactly one JSON value.
func (t *Tokenizer) Validate(text []byte) error {
	_, rest, err := t.Cut(text)
	rest = SkipSpace(rest)
	if len(rest) > 0 {
		return fmt.Errorf("invalid character %q after top-level value", rest[0])
	}
	return err
}

// SkipSpace returns text without leading JSON white space.
func SkipSpace(text []byte) []byte {
	for len(text) > 0 && isSpace(text[0]) {
		text = text[1:]
	}
	return text
}

func isSpace(c byte) bool { return c == ' ' || c == '\n' || c == '\r' || c == '\t' }
