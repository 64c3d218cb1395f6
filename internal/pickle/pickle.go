// Package pickle converts JSON to Python's pickle protocol 2, with the values that Python's json
// module would decode. It writes only opcodes that build plain data, and never reads a pickle.
package pickle

import (
	"bytes"
	"encoding/binary"
	"math"
	"math/big"
	"slices"
	"strconv"
	"unicode/utf16"
	"unicode/utf8"

	"github.com/fdengine/fullduplex/internal/jsontext"
)

// The opcodes, under their names in Python's pickletools.
const (
	opProto, opStop, opMark       = 0x80, '.', '('
	opTuple, opList, opDict       = 't', 'l', 'd' // each collects the values since the last mark
	opNone, opNewTrue, opNewFalse = 'N', 0x88, 0x89
	opBinInt, opLong4, opBinFloat = 'J', 0x8b, 'G'
	opBinUnicode                  = 'X'
)

// AppendTuple appends the pickle of a valid JSON array, as a tuple. The array at position inner of it
// also becomes a tuple, and all others become lists.
func AppendTuple(dst, array []byte, inner int) []byte {
	dst = append(dst, opProto, 2)
	depth, position := 0, 0
	for i := 0; i < len(array); {
		size := 1
		switch c := array[i]; c {
		case ' ', '\t', '\r', '\n', ':':
		case ',':
			if depth == 1 {
				position++
			}
		case '[', '{':
			dst, depth = append(dst, opMark), depth+1
		case '}':
			dst, depth = append(dst, opDict), depth-1
		case ']':
			depth--
			if isInner := depth == 1 && position == inner; depth == 0 || isInner {
				dst = append(dst, opTuple)
			} else {
				dst = append(dst, opList)
			}
		case 'n':
			dst, size = append(dst, opNone), len("null")
		case 't':
			dst, size = append(dst, opNewTrue), len("true")
		case 'f':
			dst, size = append(dst, opNewFalse), len("false")
		case '"':
			dst, size = appendString(dst, array[i:])
		default:
			size = bytes.IndexAny(array[i:], ",]} \t\r\n")
			dst = appendNumber(dst, array[i:i+size])
		}
		i += size
	}
	return append(dst, opStop)
}

// appendString appends the JSON string at the start of text, and returns its size there.
func appendString(dst, text []byte) (_ []byte, size int) {
	dst = append(dst, opBinUnicode, 0, 0, 0, 0)
	start := len(dst)
	size = 1
	for quote := 0; ; {
		if quote < size { // the quote that was found before was escaped
			quote = size + bytes.IndexByte(text[size:], '"')
		}
		plain := bytes.IndexByte(text[size:quote], '\\')
		if plain < 0 {
			dst = append(dst, text[size:quote]...)
			binary.LittleEndian.PutUint32(dst[start-4:], uint32(len(dst)-start))
			return dst, quote + 1
		}
		dst = append(dst, text[size:size+plain]...)
		r, n := jsontext.Unescape(text[size+plain:])
		size += plain + n
		if utf16.IsSurrogate(r) { // pickle encodes half a pair as if it were a character
			dst = append(dst, 0xe0|byte(r>>12), 0x80|byte(r>>6)&0x3f, 0x80|byte(r)&0x3f)
		} else {
			dst = utf8.AppendRune(dst, r)
		}
	}
}

func appendNumber(dst, text []byte) []byte {
	if bytes.ContainsAny(text, ".eE") {
		f, _ := strconv.ParseFloat(string(text), 64) // infinite if out of range, as in Python
		return binary.BigEndian.AppendUint64(append(dst, opBinFloat), math.Float64bits(f))
	}
	switch n, err := strconv.ParseInt(string(text), 10, 64); {
	case err == nil && n == int64(int32(n)):
		return binary.LittleEndian.AppendUint32(append(dst, opBinInt), uint32(n))
	case err == nil:
		return binary.LittleEndian.AppendUint64(append(dst, opLong4, 8, 0, 0, 0), uint64(n))
	}
	n, _ := new(big.Int).SetString(string(text), 10)
	twosComplement := make([]byte, n.BitLen()/8+1)
	if n.Sign() < 0 {
		n.Add(n, new(big.Int).Lsh(big.NewInt(1), uint(8*len(twosComplement))))
	}
	slices.Reverse(n.FillBytes(twosComplement))
	return append(binary.LittleEndian.AppendUint32(append(dst, opLong4), uint32(len(twosComplement))), twosComplement...)
}
