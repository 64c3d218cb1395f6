package beanstalk

import (
	"fmt"
	"math"
)

// Limits bound what a Scanner accepts. A zero field takes its default, a negative one means no limit.
type Limits struct {
	// Line is the maximum bytes in a reply line, with its CRLF. The default is 1 KiB, over four
	// times the longest valid line.
	Line int
	Body int // maximum bytes in a body, without its CRLF; default DefaultBody
}

const (
	// DefaultBody is the default of Limits.Body, in bytes. It is the largest job size that a server
	// can be configured to accept.
	DefaultBody = 1 << 30
	defaultLine = 1 << 10
	minLine     = len("OK 0\r\n")
	// maxBody leaves room in an int for a line. Even with 32 bits, it exceeds DefaultBody.
	maxBody = max(math.MaxInt/4, DefaultBody*5/4)
)

// Validate returns an error if the limits would reject a valid reply line.
func (l Limits) Validate() error {
	if l.Line > 0 && l.Line < longestLine {
		return fmt.Errorf("beanstalk: Limits.Line is %d, the longest line of the protocol needs %d", l.Line, longestLine)
	}
	return nil
}

// longestLine is the length of the longest valid reply line: USING with a name of MaxName bytes.
const longestLine = len("USING ") + MaxName + 2

// withDefaults replaces zero fields with their defaults. It replaces negative fields, which mean no
// limit, with a large value that still cannot overflow an int when lengths are added.
func (l Limits) withDefaults() Limits {
	for _, f := range []struct {
		field     *int
		def, none int
	}{{&l.Line, defaultLine, math.MaxInt / 4}, {&l.Body, DefaultBody, maxBody}} {
		switch {
		case *f.field == 0:
			*f.field = f.def
		case *f.field < 0 || *f.field > f.none:
			*f.field = f.none
		}
	}
	return l
}
