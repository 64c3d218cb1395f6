package resp

import (
	"errors"
	"fmt"
	"math"
)

// Limits bound what a Scanner accepts. A zero field takes its default, a negative one means no limit.
type Limits struct {
	Depth int // maximum nesting depth of arrays, maps and other aggregates; default 128
	// Elements is the maximum number of values that aggregate headers have announced but that are
	// not yet scanned. A map's keys and values both count. The default is 1<<27.
	Elements int
	Line     int // maximum bytes in a line of text, such as a simple string, with its CRLF; default 1 MiB
	Bulk     int // maximum bytes in one bulk string, bulk error or verbatim string; default DefaultBulk
}

// DefaultBulk is the default of Limits.Bulk, in bytes. It equals the servers' default size limit
// for a bulk string.
const DefaultBulk = 512 << 20

const (
	defaultDepth    = 128
	defaultElements = 1 << 27
	defaultLine     = 1 << 20
	maxHeader       = 64 // maximum bytes of a line that holds a number, including CRLF
)

// Validate returns an error that lists every limit that is too low for common frames.
func (l Limits) Validate() error {
	var errs []error
	if l.Line > 0 && l.Line < minValue {
		errs = append(errs, fmt.Errorf("resp: Limits.Line is %d, at least %d is needed for an empty line", l.Line, minValue))
	}
	if l.Elements > 0 && l.Elements < 2 {
		errs = append(errs, fmt.Errorf("resp: Limits.Elements is %d, at least 2 is needed for a map of one pair", l.Elements))
	}
	return errors.Join(errs...)
}

// withDefaults replaces zero fields with their defaults. It replaces negative fields, which mean no
// limit, with MaxInt/16, so that the Scanner cannot overflow an int when it adds lengths, or
// multiplies a count of values by their minimum size.
func (l Limits) withDefaults() Limits {
	const none = math.MaxInt / 16
	for _, f := range []struct {
		field *int
		def   int
	}{{&l.Depth, defaultDepth}, {&l.Elements, defaultElements}, {&l.Line, defaultLine}, {&l.Bulk, DefaultBulk}} {
		switch {
		case *f.field == 0:
			*f.field = f.def
		case *f.field < 0 || *f.field > max(none, f.def):
			*f.field = max(none, f.def) // with 32 bits, a default can be the larger
		}
	}
	return l
}
