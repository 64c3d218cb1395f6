package scripted

import (
	"bytes"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"
)

// Request is one complete request from a client.
type Request struct {
	Args      []string
	Handshake bool      // the request is part of the handshake; see Options.Handshake
	Seq       int       // position on its connection, from 0, handshake included
	At        time.Time // when its last byte was read
	Size      int       // bytes on the wire
	Attempt   int       // times the server has handled this token, including this one; 0 in the request log
}

// Verb returns the first word in upper case.
func (r Request) Verb() string {
	if len(r.Args) == 0 {
		return ""
	}
	return strings.ToUpper(r.Args[0])
}

// Token returns the second word, or "" if there is none.
func (r Request) Token() string {
	if len(r.Args) < 2 {
		return ""
	}
	return r.Args[1]
}

var errProtocol = errors.New("Protocol error")

// ParseRequest parses the request at the start of buf. n is its length in bytes, or 0 if it is
// incomplete. It is the common request parser of the tests, and shares no code with the library.
func ParseRequest(buf []byte) (words []string, n int, err error) {
	count, n, err := header(buf, 0, '*')
	for i := 0; i < count && n > 0; i++ {
		size, at, err := header(buf, n, '$')
		if err != nil || at == 0 || len(buf) < at+size+2 {
			return nil, 0, err
		}
		n = at + size + 2
		if string(buf[at+size:n]) != "\r\n" {
			return nil, 0, fmt.Errorf("%w: word not ended by CRLF", errProtocol)
		}
		words = append(words, string(buf[at:at+size]))
	}
	return words, n, err
}

// header parses the line at buf[at:], which has a type byte and a count. next is the offset of the
// following line, or 0 if the line is incomplete.
func header(buf []byte, at int, kind byte) (n, next int, err error) {
	rest := buf[at:]
	if len(rest) > 0 && rest[0] != kind {
		return 0, 0, fmt.Errorf("%w: expected '%c', got %q", errProtocol, kind, rest[0])
	}
	end := bytes.IndexByte(rest, '\n')
	if end < 0 {
		if len(rest) > 32 {
			return 0, 0, fmt.Errorf("%w: header without end", errProtocol)
		}
		return 0, 0, nil
	}
	line := bytes.TrimSuffix(rest[1:end], []byte{'\r'})
	if n, err = strconv.Atoi(string(line)); err != nil || n < 0 || n > 1<<30 {
		return 0, 0, fmt.Errorf("%w: bad count %q", errProtocol, line)
	}
	return n, at + end + 1, nil
}

// AppendRequest appends words as an array of bulk strings.
func AppendRequest(dst []byte, words ...string) []byte {
	dst = append(dst, '*')
	dst = strconv.AppendInt(dst, int64(len(words)), 10)
	dst = append(dst, "\r\n"...)
	for _, w := range words {
		dst = AppendBulk(dst, w)
	}
	return dst
}

// AppendBulk appends text as a bulk string.
func AppendBulk(dst []byte, text string) []byte {
	dst = append(dst, '$')
	dst = strconv.AppendInt(dst, int64(len(text)), 10)
	dst = append(dst, "\r\n"...)
	dst = append(dst, text...)
	return append(dst, "\r\n"...)
}

// millis parses a number of milliseconds. It returns 0 if text is invalid or negative.
func millis(text string) time.Duration {
	n, err := strconv.ParseInt(text, 10, 64)
	if err != nil || n < 0 {
		return 0
	}
	return time.Duration(n) * time.Millisecond
}
