package beanstalk

import "bytes"

// Kind classifies a reply that a Scanner found.
type Kind uint8

const (
	KindReply   Kind = iota // the request was executed, or there is no job to reserve
	KindRefusal             // the request was refused; see Word.Refusal
)

// Scanner finds the boundaries of replies. It keeps its position, so a reply that arrives in pieces
// is scanned only once, and it skips bodies without reading them. It keeps no reference to its
// input. A Scanner serves one stream and one goroutine. After an error, every call returns that
// error.
type Scanner struct {
	lim     Limits
	seen    int // offset at which the search for the end of the current line resumes
	total   int // length of the current reply; 0 until its line is parsed
	visited int // bytes examined so far; lets a test check that the cost is linear
	err     error
}

// NewScanner returns a Scanner at the start of a reply.
func NewScanner(l Limits) *Scanner { return &Scanner{lim: l.withDefaults()} }

// Next looks for one whole reply at the start of buf. If n > 0, the first n bytes are a reply of
// the given kind, and the next call must start after them.
//
// If n is 0 and err is nil, the reply is incomplete and has at least need bytes in total. The next
// call must pass the same bytes followed by more, possibly in a different buffer. An error is a
// *ProtocolError.
func (s *Scanner) Next(buf []byte) (n, need int, kind Kind, err error) {
	if s.err != nil {
		return 0, 0, 0, s.err
	}
	if s.total == 0 {
		limit := min(len(buf), s.lim.Line)
		i := bytes.IndexByte(buf[s.seen:limit], '\n')
		if i < 0 {
			s.visited += limit - s.seen
			s.seen = limit
			if limit == s.lim.Line {
				return s.fail(buf, "line is too long")
			}
			return 0, max(minLine, len(buf)+1), 0, nil
		}
		end := s.seen + i + 1
		s.visited += i + 1
		r, bodySize, reason := parseLine(buf[:end])
		s.visited += end
		s.seen = 0
		if reason != "" {
			return s.fail(buf[:end], reason)
		}
		if bodySize < 0 {
			if r.Word.Refusal() {
				kind = KindRefusal
			}
			return end, 0, kind, nil
		}
		if bodySize > s.lim.Body {
			return s.fail(buf[:end], "body is too long")
		}
		s.total = end + bodySize + 2
	}
	if len(buf) < s.total {
		return 0, s.total, 0, nil
	}
	n, s.total = s.total, 0
	if buf[n-2] != '\r' || buf[n-1] != '\n' {
		return s.fail(buf[:n], reasonBody)
	}
	return n, 0, KindReply, nil
}

func (s *Scanner) fail(line []byte, reason string) (n, need int, kind Kind, err error) {
	s.err = fault(line, reason)
	return 0, 0, 0, s.err
}
