package command

import (
	"errors"
	"fmt"
)

var errNotArray = errors.New("a request is an array of one or more bulk strings")

// LargestBulk is the size in bytes of the largest argument that servers accept by default.
const LargestBulk = 512 << 20

// header parses the length line at buf[at:], which starts with kind and has up to 9 digits. end is
// the offset after it, or 0 if the line is incomplete or malformed.
func header(buf []byte, at int, kind byte) (n, end int, err error) {
	if at == len(buf) {
		return 0, 0, nil
	}
	if buf[at] != kind {
		return 0, 0, errNotArray
	}
	for i := at + 1; i < len(buf); i++ {
		switch c := buf[i]; {
		case '0' <= c && c <= '9' && i < at+10:
			n = n*10 + int(c-'0')
		case c != '\r' || i == at+1:
			return 0, 0, errNotArray
		case i+1 == len(buf):
			return 0, 0, nil
		case buf[i+1] != '\n':
			return 0, 0, errNotArray
		default:
			return n, i + 2, nil
		}
	}
	return 0, 0, nil
}

// Split parses the request at the start of buf without allocating. The result aliases buf. need is
// the length of the request; if it exceeds len(buf), the request is incomplete and need is a minimum.
func Split(buf []byte) (_ Args, need int, err error) {
	n, at, err := header(buf, 0, '*')
	if at == 0 {
		return Args{}, len(buf) + 1, err
	}
	if n < 1 {
		return Args{}, 0, errNotArray
	}
	a := Args{N: int32(n), Named: true}
	first := at
	for left := n - 1; left >= 0; left-- {
		size, from, err := header(buf, at, '$')
		if from == 0 {
			return Args{}, len(buf) + 1 + left, err
		}
		if size > LargestBulk {
			return Args{}, 0, fmt.Errorf("an argument of %d bytes, the limit is %d", size, LargestBulk)
		}
		at = from + size + 2
		if at > len(buf) {
			return Args{}, at + left, nil
		}
	}
	a.Enc = buf[first:at:at]
	return a, at, nil
}
