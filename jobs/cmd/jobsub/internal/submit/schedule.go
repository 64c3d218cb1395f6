package submit

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"regexp"
	"strconv"
	"time"

	"github.com/fdengine/fullduplex/jobs/cmd/jobsub/internal/records"
	"github.com/fdengine/fullduplex/jobs/internal/timestamp"
	"github.com/fdengine/fullduplex/jobs/wire"
)

// Schedule holds the optional fields of a job that only jobd and frameworks support. They mean the same as in
// [wire.Job], and have the names of jobd's HTTP API in the input.
type Schedule struct {
	Priority int
	Due      time.Time
	Tries    int
	Backoff  time.Duration
	Timeout  time.Duration
}

var (
	errNeedsJobd = errors.New("only jobd targets support priority, due, tries, backoff_ms and timeout_ms; the queues of frameworks support some of them")
	errNumber    = errors.New("want a whole number")
	errDue       = errors.New(`want an RFC 3339 time with a zone, from 1970 on, such as "2030-01-31T09:00:00Z"`)
)

// schedule parses the object's scheduling fields. It returns nil if there are none.
func (p *objectParser) schedule(o *object) (_ *Schedule, err error) {
	if len(o.priority)+len(o.due)+len(o.tries)+len(o.backoff)+len(o.timeout) == 0 {
		return nil, nil
	}
	number := func(name string, least, most int64) int64 {
		raw := *o.field(name)
		n, ok := parseInteger(raw)
		if !ok || n < least || n > most {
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
		s.Due, invalid = p.parseDue(o.due)
		if invalid != nil {
			return nil, fmt.Errorf("due %.40s: %w", o.due, invalid)
		}
	}
	return s, err
}

// exportedInteger matches integers in the forms 2.0 and "2", which data frames and table converters
// produce.
var exportedInteger = regexp.MustCompile(`^(?:(-?\d+)\.0+|"(-?(?:0|[1-9]\d*))(?:\.0+)?")$`) // read-only

// parseInteger parses a JSON value as an integer. It returns 0 for null or a missing field.
func parseInteger(raw []byte) (n int64, ok bool) {
	if len(raw) == 0 || raw[0] == 'n' {
		return 0, true
	}
	if raw[0] == '"' || bytes.Contains(raw, []byte(".")) {
		raw = exportedInteger.ReplaceAll(raw, []byte("$1$2"))
	}
	n, err := strconv.ParseInt(string(raw), 10, 64)
	return n, err == nil
}

// parseDue parses the JSON value of the field "due". It returns the zero time for null.
func (p *objectParser) parseDue(raw json.RawMessage) (time.Time, error) {
	switch raw[0] {
	case 'n':
		return time.Time{}, nil
	case '"':
		return parseDueText(p.unquote(raw))
	}
	return time.Time{}, errDue
}

func parseDueText(text []byte) (time.Time, error) {
	due, err := timestamp.Parse(string(text))
	if wire.Millis(due) < 0 {
		return due, errDue
	}
	return due, err
}

// scheduleOfRow parses cell, a row's value in Table.DueColumn, into a schedule.
func (p *parser) scheduleOfRow(cell []byte) (*Schedule, error) {
	if !p.scheduling {
		return nil, errNeedsJobd
	}
	due, err := parseDueText(cell)
	if err != nil {
		return nil, p.dueCellError(cell, err)
	}
	return &Schedule{Due: due}, nil
}

// dueFromMySQL suggests a query that adds a zone to a DATETIME and turns NULL into an empty cell.
const dueFromMySQL = "in MySQL, select coalesce(concat(COLUMN, 'Z'), '') for times in UTC, or their offset in place of Z"

var (
	errDueNoZone = fmt.Errorf("%w; %s", timestamp.ErrNoZone, dueFromMySQL)
	errDueNull   = errors.New(`\N or NULL probably means NULL, but a row without a due time needs an empty cell; ` +
		`export from PostgreSQL with \copy (QUERY) to FILE csv header, or ` + dueFromMySQL)
)

// dueCellError returns the error for a cell that is not a valid due time. The error suggests only
// exports as a table, since no other format has a due column.
func (p *parser) dueCellError(cell []byte, cause error) error {
	switch {
	case records.IsNull(cell):
		cause = errDueNull
	case errors.Is(cause, timestamp.ErrNoZone):
		cause = errDueNoZone
	}
	return fmt.Errorf("column %q has %.40q: %w", p.dueColumn, cell, cause)
}
