// Package resp is a codec for RESP2 and RESP3, the Redis serialization protocol. A [Scanner] frames
// replies, a [Reader] or [Decode] decodes them, and [AppendCommand] encodes requests. It does no
// I/O, and its values are not safe for concurrent use.
//
// The package is for protocol authors and custom reply decoders. Applications use
// [github.com/fdengine/fullduplex/redis].
//
// Source: the protocol description at
// https://redis.io/docs/latest/develop/reference/protocol-spec/.
package resp

import (
	"errors"
	"fmt"
	"strings"
)

// Type is the first byte of a value.
type Type byte

const (
	TypeSimple    Type = '+' // a single line of text
	TypeError     Type = '-' // a single-line error
	TypeInt       Type = ':' // signed 64-bit number
	TypeBulk      Type = '$' // length-prefixed bytes; also a RESP2 null
	TypeArray     Type = '*' // count-prefixed values; also a RESP2 null
	TypeNull      Type = '_' // this type and those below exist only in RESP3
	TypeBool      Type = '#'
	TypeDouble    Type = ','
	TypeBigNumber Type = '('
	TypeBulkError Type = '!'
	TypeVerbatim  Type = '=' // bytes that begin with a three-letter format and a colon
	TypeMap       Type = '%' // count-prefixed key-value pairs
	TypeSet       Type = '~'
	TypeAttribute Type = '|' // key-value metadata for the next value; not a value itself
	TypePush      Type = '>' // out-of-band data that answers no request
)

// shape is the layout of the bytes after a value's type byte.
type shape uint8

const (
	unknown   shape = iota
	line            // text up to the line end
	bulk            // a length, then bytes
	aggregate       // a count, then values
)

func (t Type) shape() shape {
	switch t {
	case TypeSimple, TypeError, TypeInt, TypeNull, TypeBool, TypeDouble, TypeBigNumber:
		return line
	case TypeBulk, TypeBulkError, TypeVerbatim:
		return bulk
	case TypeArray, TypeMap, TypeSet, TypeAttribute, TypePush:
		return aggregate
	}
	return unknown
}

// nullable reports whether the length -1 is a valid null for t.
func (t Type) nullable() bool { return t == TypeBulk || t == TypeArray }

// paired reports whether the count in t's header is a number of key-value pairs.
func (t Type) paired() bool { return t == TypeMap || t == TypeAttribute }

func (t Type) String() string {
	switch t {
	case TypeSimple:
		return "simple string"
	case TypeError:
		return "error"
	case TypeInt:
		return "integer"
	case TypeBulk:
		return "bulk string"
	case TypeArray:
		return "array"
	case TypeNull:
		return "null"
	case TypeBool:
		return "boolean"
	case TypeDouble:
		return "double"
	case TypeBigNumber:
		return "big number"
	case TypeBulkError:
		return "bulk error"
	case TypeVerbatim:
		return "verbatim string"
	case TypeMap:
		return "map"
	case TypeSet:
		return "set"
	case TypeAttribute:
		return "attribute"
	case TypePush:
		return "push"
	case 0:
		return "nothing"
	}
	return fmt.Sprintf("unknown type %q", byte(t))
}

// Kind classifies a frame by how it relates to requests.
type Kind uint8

const (
	Reply   Kind = iota // answers a request
	Refusal             // answers a request with an error
	Push                // answers no request
)

// ErrNull is returned when a read finds a null in place of a value. The null is consumed.
var ErrNull = errors.New("resp: null")

// Error is an error reply, without its type byte and line end. Inside an aggregate it is decoded as
// an ordinary value.
type Error string

func (e Error) Error() string { return string(e) }

// Code returns the first word if it is in upper case, such as WRONGTYPE or ERR, and otherwise "".
func (e Error) Code() string {
	word, _, _ := strings.Cut(string(e), " ")
	for _, c := range []byte(word) {
		if (c < 'A' || c > 'Z') && (c < '0' || c > '9') && c != '_' {
			return ""
		}
	}
	return word
}

// TypeMismatch reports that a value does not have the requested type. The value is consumed.
type TypeMismatch struct {
	Got  Type
	Want string
}

func (e *TypeMismatch) Error() string {
	return fmt.Sprintf("resp: %v where %s was wanted", e.Got, e.Want)
}

// ProtocolError reports bytes that violate the protocol or exceed a limit. The rest of the stream
// cannot be framed.
type ProtocolError struct {
	Offset int    // offset of the offending value in the frame
	Type   Type   // type byte of the offending value; 0 if there is none
	Reason string // fixed text and numbers; never contains payload bytes
}

func (e *ProtocolError) Error() string {
	return fmt.Sprintf("resp: %v at byte %d: %s", e.Type, e.Offset, e.Reason)
}
