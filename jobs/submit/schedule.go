package submit

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"regexp"
	"time"

	"github.com/fdengine/fullduplex/jobs/internal/timestamp"
	"github.com/fdengine/fullduplex/jobs/wire"
)

// Schedule holds the optional fields of a job that only jobd supports. They mean the same as in
// [wire.Job], and have the names of jobd's HTTP API in the input.
type Schedule struct {
	Priority int
	Due      time.Time
	Tries    int
	Backoff  time.Duration
	Timeout  time.Duration
}

var (
	errNeedsJobd = errors.New("only jobd targets support priority, due, tries, backoff_ms and timeout_ms")
	errNumber    = errors.New("want a whole number")
	errDue       = errors.New(`want an RFC 3339 time with a zone, from 1970 on, such as "2030-01-31T09:00:00Z"`)
)

// schedule parses the object's scheduling fields. It returns nil if there are none.
func (o *object) schedule() (_ *Schedule, err error) {
	if len(o.priority)+len(o.due)+len(o.tries)+len(o.backoff)+len(o.timeout) == 0 {
		return nil, nil
	}
	number := func(name string, least, most int64) (n int64) {
		if raw := *o.field(name); raw != nil && (json.Unmarshal(plainInteger(raw), &n) != nil || n < least || n > most) {
			err = cmp.Or(err, fmt.Errorf("%s %.40s: %w from %d to %d", name, raw, errNumber, least, most))
		}
		return n
	}
	s := &Schedule{
		Priority: int(number("priority", -1000, 1000)),
		Tries:    int(number("tries", 0, wire.MaxTries)),
		Backoff:  time.Duration(number("backoff_ms", 0, wire.MaxBackoff.Milliseconds())) * time.Millisecond,
		Timeout:  time.Duration(number("timeout_ms", 0, wire.MaxTimeout.Milliseconds())) * time.Millisecond,
	}
	if o.due != nil {
		var invalid error
		if s.Due, invalid = parseDue(o.due); invalid != nil {
			return nil, fmt.Errorf("due %.40s: %w", o.due, invalid)
		}
	}
	return s, err
}

// exportedInteger matches integers in the forms 2.0 and "2", which data frames and table converters
// produce.
var exportedInteger = regexp.MustCompile(`^(?:(-?\d+)\.0+|"(-?\d+)(?:\.0+)?")$`) // read-only

func plainInteger(raw []byte) []byte {
	if raw[0] != '"' && !bytes.Contains(raw, []byte(".")) {
		return raw
	}
	return exportedInteger.ReplaceAll(raw, []byte("$1$2"))
}

// parseDue parses the JSON value of the field "due". It returns the zero time for null.
func parseDue(raw json.RawMessage) (due time.Time, err error) {
	var text *string
	if json.Unmarshal(raw, &text) != nil {
		return due, errDue
	}
	if text != nil {
		due, err = timestamp.Parse(*text)
	}
	if wire.Millis(due) < 0 {
		return due, errDue
	}
	return due, err
}
