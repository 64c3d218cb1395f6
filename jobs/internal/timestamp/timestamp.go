// Package timestamp parses the due times that users write.
package timestamp

import (
	"cmp"
	"errors"
	"regexp"
	"strings"
	"time"
)

// ErrNoZone is the error of a time without a zone.
var ErrNoZone = errors.New("the time zone is missing: want RFC 3339 with Z or an offset, such as 2030-01-31T08:00:00+01:00")

var (
	errForm  = errors.New("want RFC 3339, such as 2030-01-31T08:00:00Z")
	errRange = errors.New("no such date, time or offset: want RFC 3339, such as 2030-01-31T08:00:00Z")
)

// timePattern matches the accepted time formats. Its groups are: date, hour and minute, seconds, zone,
// offset hours, and offset minutes.
var timePattern = regexp.MustCompile(`^(\d{4}-\d\d-\d\d)(?:[T ](\d\d:\d\d)(:\d\d(?:[.,]\d+)?)? ?(Z|UTC|GMT|([-+]\d\d)(?::?(\d\d))?)?)?$`)

// Parse accepts RFC 3339, and the unambiguous spellings of databases and scripts: a space for the T
// or before the zone, lower case, no seconds, UTC or GMT for Z, and offsets such as +01 and +0100.
func Parse(s string) (time.Time, error) {
	if t, err := time.Parse(time.RFC3339, s); err == nil {
		return t, nil
	}
	m := timePattern.FindStringSubmatch(strings.ToUpper(strings.Join(strings.Fields(s), " ")))
	switch {
	case m == nil:
		return time.Time{}, errForm
	case m[4] == "":
		return time.Time{}, ErrNoZone
	}
	zone := "Z"
	if m[5] != "" {
		zone = m[5] + ":" + cmp.Or(m[6], "00")
	}
	t, err := time.Parse(time.RFC3339, m[1]+"T"+m[2]+cmp.Or(m[3], ":00")+zone)
	if err != nil {
		return time.Time{}, errRange
	}
	return t, nil
}
