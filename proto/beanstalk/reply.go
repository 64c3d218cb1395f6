package beanstalk

import (
	"bytes"
	"math"
)

// Reply is a parsed reply. Name and Body alias the parsed buffer.
type Reply struct {
	Word      Word
	HasNumber bool   // Number is set; it is optional for BURIED and KICKED
	Number    uint64 // an id or a count
	Name      []byte // the tube name in USING
	Body      []byte // the body of RESERVED, FOUND and OK
}

// Parse parses the reply at the start of buf and returns it with its length n. buf must hold the
// whole reply, as framed by a Scanner. An error is a *ProtocolError. Parse allocates only on
// failure.
func Parse(buf []byte) (r Reply, n int, err error) {
	end := bytes.IndexByte(buf, '\n')
	if end < 0 {
		return Reply{}, 0, fault(buf, "incomplete line")
	}
	r, bodySize, reason := parseLine(buf[:end+1])
	if reason != "" {
		return Reply{}, 0, fault(buf[:end+1], reason)
	}
	n = end + 1
	if bodySize < 0 {
		return r, n, nil
	}
	if len(buf)-n-2 < bodySize {
		return Reply{}, 0, fault(buf[:n], "incomplete body")
	}
	r.Body = buf[n : n+bodySize : n+bodySize]
	n += bodySize + 2
	if buf[n-2] != '\r' || buf[n-1] != '\n' {
		return Reply{}, 0, fault(buf[:end+1], reasonBody)
	}
	return r, n, nil
}

// Begins parses only the first line of the reply at the start of buf, so the body need not have
// arrived. ok reports whether the line is complete and valid. The returned Reply has no Body.
func Begins(buf []byte) (r Reply, ok bool) {
	end := bytes.IndexByte(buf, '\n')
	if end < 0 {
		return Reply{}, false
	}
	r, _, reason := parseLine(buf[:end+1])
	return r, reason == ""
}

const reasonBody = "no CRLF after the declared body length"

// parseLine parses a reply line, including its CRLF. bodySize is -1 if no body follows. reason is
// empty if the line is valid.
func parseLine(line []byte) (r Reply, bodySize int, reason string) {
	end := len(line) - 2
	if end < 0 || line[end] != '\r' {
		return r, 0, "line feed without carriage return"
	}
	word, rest, more := bytes.Cut(line[:end], []byte{' '})
	r.Word = WordOf(word)
	if r.Word == Unknown {
		return r, 0, "unknown reply code"
	}
	ok := true
	bodySize = -1
	switch f := shapes[r.Word].form; f {
	case bare:
		ok = !more
	case number, mayNumber:
		if f == number || more {
			r.HasNumber = true
			r.Number, ok = parseNumber(rest)
		}
	case name:
		r.Name = rest
		ok = validName(rest)
	case size:
		bodySize, ok = parseSize(rest)
	case numberSize:
		id, bytesText, _ := bytes.Cut(rest, []byte{' '})
		r.HasNumber = true
		if r.Number, ok = parseNumber(id); ok {
			bodySize, ok = parseSize(bytesText)
		}
	}
	if !ok {
		return r, 0, "invalid arguments for the reply code"
	}
	return r, bodySize, ""
}

// parseNumber parses an unsigned decimal number that consists only of digits.
func parseNumber(b []byte) (n uint64, ok bool) {
	if len(b) == 0 || len(b) > 20 {
		return 0, false
	}
	for _, c := range b {
		d := uint64(c - '0')
		if d > 9 || n > (math.MaxUint64-d)/10 {
			return 0, false
		}
		n = n*10 + d
	}
	return n, true
}

// parseSize parses a body size. It must be small enough that adding a line's length cannot overflow
// an int.
func parseSize(b []byte) (int, bool) {
	n, ok := parseNumber(b)
	if !ok || n > max(math.MaxInt/2, maxBody) {
		return 0, false
	}
	return int(n), true
}
