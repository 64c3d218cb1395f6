package resp

import "bytes"

// minValue is the size of the smallest value, such as the RESP3 null: a type byte and CRLF.
const minValue = 3

// level is an aggregate whose elements have not all been scanned.
type level struct {
	left int
	attr bool // the aggregate is an attribute, so the value that it describes still follows
}

// Scanner finds the boundaries of frames. It keeps its position, so a frame that arrives in pieces
// is scanned only once, and it skips payload bytes without reading them. It keeps no reference to
// its input.
//
// A frame is one reply with the attributes before it, or one push. A Scanner serves one stream and
// one goroutine. After an error, every call returns that error.
type Scanner struct {
	lim       Limits
	pos       int     // offset in the frame of the first value not yet consumed
	seen      int     // offset up to which the line at pos has been searched for its line feed
	pending   int     // length of the payload at pos, with its CRLF; 0 if a header is at pos
	remaining int     // number of values still expected, including the one at pos
	stack     []level // open aggregates, outermost first
	bulk      Type    // type of the bulk value whose payload is at pos
	root      Type    // type of the frame, ignoring attributes; 0 until it is seen
	visited   int     // bytes examined so far; lets a test check that the cost is linear
	err       error
}

// NewScanner returns a Scanner at a frame start.
func NewScanner(l Limits) *Scanner { return &Scanner{lim: l.withDefaults(), remaining: 1} }

// Next looks for one whole frame at the start of buf. If n > 0, the first n bytes are a frame of
// the given kind, and the next call must start after them.
//
// If n is 0 and err is nil, the frame is incomplete and has at least need bytes in total. kind is
// then Push if the frame is already known to be one. The next call must pass the same bytes
// followed by more, possibly in a different buffer. An error is a *ProtocolError.
func (s *Scanner) Next(buf []byte) (n, need int, kind Kind, err error) {
	if s.err != nil {
		return 0, 0, 0, s.err
	}
	if s.pos == 0 && s.seen == 0 && s.pending == 0 {
		if n := short(buf[:min(len(buf), s.lim.Line)]); n > 0 {
			s.visited += n
			return n, 0, Reply, nil
		}
	}
	for {
		if s.pending > 0 {
			need = s.pos + s.pending + minValue*(s.remaining-1)
			if len(buf) < s.pos+s.pending {
				return 0, max(need, len(buf)+1), s.kindSoFar(), nil
			}
			if err = s.payload(buf[s.pos : s.pos+s.pending]); err != nil {
				break
			}
		} else {
			var ok bool
			if ok, err = s.header(buf); err != nil {
				break
			}
			if !ok {
				return 0, max(s.pos+minValue*s.remaining, len(buf)+1), s.kindSoFar(), nil
			}
		}
		if s.remaining == 0 {
			return s.finish()
		}
	}
	s.err = err
	return 0, 0, 0, err
}

// short is the fast path of Next. It returns the length of the frame at the start of buf if that is
// a short simple string or integer, the usual replies to writes. Otherwise it returns 0.
func short(buf []byte) int {
	if len(buf) == 0 || buf[0] != '+' && buf[0] != ':' {
		return 0
	}
	number := buf[0] == ':'
	for i := 1; i < min(len(buf)-1, 18); i++ {
		switch c := buf[i]; {
		case c == '\r' && buf[i+1] == '\n' && i > 1:
			return i + 2
		case c < ' ' || number && (c < '0' || c > '9'):
			return 0
		}
	}
	return 0
}

// finish returns the frame that ends at pos, and resets the Scanner for the next one.
func (s *Scanner) finish() (n, need int, kind Kind, err error) {
	n, kind = s.pos, s.kindSoFar()
	if s.root == TypeError || s.root == TypeBulkError {
		kind = Refusal
	}
	s.pos = 0
	s.seen = 0
	s.remaining = 1
	s.root = 0
	return n, 0, kind, nil
}

// kindSoFar returns Push once the current frame is known to be a push, even if it is incomplete.
// Otherwise it returns Reply.
func (s *Scanner) kindSoFar() (kind Kind) {
	if s.root == TypePush {
		kind = Push
	}
	return kind
}

// payload consumes the bytes of a bulk value and their line end.
func (s *Scanner) payload(b []byte) error {
	end := len(b) - 2
	if b[end] != '\r' || b[end+1] != '\n' {
		return s.fault(s.bulk, "no CRLF after the declared payload length")
	}
	if s.bulk == TypeVerbatim && b[3] != ':' {
		return s.fault(s.bulk, "payload has no format prefix")
	}
	s.visited += 2
	s.pos += len(b)
	s.pending = 0
	s.complete()
	return nil
}

// header consumes one line. It reports false if the line is incomplete.
func (s *Scanner) header(buf []byte) (bool, error) {
	if s.pos >= len(buf) {
		return false, nil
	}
	t := Type(buf[s.pos])
	sh := t.shape()
	if sh == unknown {
		return false, s.fault(t, "no such type")
	}
	limit := maxHeader
	if t == TypeSimple || t == TypeError || t == TypeBigNumber {
		limit = s.lim.Line
	}
	from, to := max(s.seen, s.pos+1), min(len(buf), s.pos+limit)
	i := -1
	if from < to {
		i = bytes.IndexByte(buf[from:to], '\n')
	}
	if i < 0 {
		s.visited += max(to-from, 0)
		s.seen = max(to, from)
		if len(buf) >= s.pos+limit {
			return false, s.fault(t, "line longer than "+itoa(limit)+" bytes")
		}
		return false, nil
	}
	end := from + i // offset of the line feed
	s.visited += i + 1
	if end == s.pos+1 || buf[end-1] != '\r' {
		return false, s.fault(t, "line feed without carriage return")
	}
	text := buf[s.pos+1 : end-1]
	next := end + 1
	if len(s.stack) == 0 && t != TypeAttribute {
		s.root = t
	}
	switch sh {
	case line:
		if reason := checkLine(t, text); reason != "" {
			return false, s.fault(t, reason)
		}
		s.pos, s.seen = next, next
		s.complete()
	case bulk:
		n, reason := parseLength(t, text, s.lim.Bulk)
		if reason != "" {
			return false, s.fault(t, reason)
		}
		s.pos, s.seen = next, next
		if n < 0 {
			s.complete()
			break
		}
		s.pending, s.bulk = n+2, t
	case aggregate:
		n, reason := parseLength(t, text, s.lim.Elements)
		if reason != "" {
			return false, s.fault(t, reason)
		}
		reason = s.open(t, n)
		if reason != "" {
			return false, s.fault(t, reason)
		}
		s.pos, s.seen = next, next
	}
	return true, nil
}

// open starts an aggregate whose header has the count n. reason is empty unless the aggregate is
// invalid or exceeds a limit.
func (s *Scanner) open(t Type, n int) (reason string) {
	if t == TypePush && (len(s.stack) > 0 || n < 1) {
		return "empty or nested push"
	}
	if n <= 0 {
		if t != TypeAttribute {
			s.complete()
		}
		return ""
	}
	if t.paired() {
		n *= 2
	}
	if len(s.stack) >= s.lim.Depth {
		return "nested deeper than " + itoa(s.lim.Depth)
	}
	if n > s.lim.Elements-s.remaining+1 {
		return "more than " + itoa(s.lim.Elements) + " values announced"
	}
	s.remaining += n
	if t != TypeAttribute {
		s.remaining--
	}
	s.stack = append(s.stack, level{left: n, attr: t == TypeAttribute})
	return ""
}

// complete counts one value as consumed, and closes every aggregate of which it was the last
// element.
func (s *Scanner) complete() {
	s.remaining--
	for i := len(s.stack) - 1; i >= 0; i-- {
		s.stack[i].left--
		if s.stack[i].left > 0 {
			return
		}
		attr := s.stack[i].attr
		s.stack = s.stack[:i]
		if attr {
			return
		}
	}
}

func (s *Scanner) fault(t Type, reason string) error {
	return &ProtocolError{Offset: s.pos, Type: t, Reason: reason}
}
