package main

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"
	_ "time/tzdata" // CRON_TZ must work on machines without a zone database

	"github.com/robfig/cron/v3"
)

const (
	// maxShift separates daylight-saving changes from other clock changes. As in cron(8), a change
	// of this size or more is treated as a correction of the time zone, and no runs are adjusted
	// for it.
	maxShift = 3 * time.Hour
	// starBit marks an unrestricted field of a cron.SpecSchedule.
	starBit = 1 << 63
)

// cronTime is the time fields of an entry, with the semantics of Vixie cron.
type cronTime struct {
	spec *cron.SpecSchedule
	zone *time.Location
	// fixed is set if neither the minute nor the hour field starts with *. Only such entries are
	// adjusted for daylight saving; the others follow the wall clock.
	fixed bool
	// dayStep means that both day fields are restricted, and one of them is a step such as */2.
	dayStep bool
}

// These variables are read-only.
var (
	cronToken    = regexp.MustCompile(`[a-z]+|[0-9]+`)
	weekdayRange = regexp.MustCompile(`^([0-7])-([07])(?:/([1-9][0-9]?))?$`)
	cronNames    = [5][]string{
		3: strings.Fields("- jan feb mar apr may jun jul aug sep oct nov dec"),
		4: strings.Fields("sun mon tue wed thu fri sat"),
	}
)

// canonicalTime normalizes time fields in place: it replaces month and day names by numbers, drops
// leading zeros and writes Sunday as 0. Job ids depend on the result, so it must never change.
func canonicalTime(fields []string) {
	for i := range fields {
		fields[i] = cronToken.ReplaceAllStringFunc(strings.ToLower(fields[i]), func(token string) string {
			if n := slices.Index(cronNames[i], token); n >= 0 {
				return strconv.Itoa(n)
			}
			if n, err := strconv.Atoi(token); err == nil {
				return strconv.Itoa(n)
			}
			return token
		})
	}
	if len(fields) == 5 {
		fields[4] = sundayAsZero(fields[4])
	}
}

// sundayAsZero replaces 7 by 0 and expands the ranges that end on Sunday.
func sundayAsZero(field string) string {
	var days []string
	for part := range strings.SplitSeq(field, ",") {
		switch m := weekdayRange.FindStringSubmatch(part); {
		case part == "7":
			days = append(days, "0")
		case m == nil || m[1] == "0" && m[2] == "0":
			days = append(days, part)
		default:
			step, _ := strconv.Atoi(m[3]) // 0 if absent
			for day := int(m[1][0] - '0'); day <= 7; day += max(step, 1) {
				days = append(days, strconv.Itoa(day%7))
			}
		}
	}
	return strings.Join(days, ",")
}

// parseCronTime parses five canonical time fields, or one descriptor such as @daily.
func parseCronTime(fields []string, zone *time.Location) (cronTime, error) {
	if len(fields) == 5 && fields[4] != "" {
		if _, err := cron.ParseStandard("* * * * " + fields[4]); err != nil {
			return cronTime{}, fmt.Errorf("day of week %q: want 0 to 7 or sun to sat, or a list, range or step of them", fields[4])
		}
	}
	parsed, err := cron.ParseStandard("CRON_TZ=UTC " + strings.Join(fields, " "))
	if err != nil {
		return cronTime{}, err
	}
	// The type assertion is safe: only "@every DURATION" yields another type, and a descriptor is a
	// single word here.
	c := cronTime{spec: parsed.(*cron.SpecSchedule), zone: zone, fixed: fields[0] != "@hourly"}
	if c.spec.Next(time.Now()).IsZero() {
		return c, errors.New("there is no such day in the given months")
	}
	if len(fields) == 5 {
		star := func(i int) bool { return strings.IndexAny(fields[i], "*?") == 0 }
		c.fixed = !star(0) && !star(1)
		if star(2) || star(4) { // Vixie cron treats a day field such as */2 as unrestricted, but package cron does not
			c.dayStep = (c.spec.Dom|c.spec.Dow)&starBit == 0
			c.spec.Dom |= starBit
		}
	}
	return c, nil
}

// runsAt reports whether the entry runs at t, which must be a whole minute. If a daylight-saving
// change skips an entry's fixed time, the entry runs at the moment of the change. If the change
// repeats that time, it runs only the first time.
func (c cronTime) runsAt(t time.Time) bool {
	offset := c.offset(t)
	wall := t.UTC().Add(offset)
	if c.fixed {
		if back := c.offset(t.Add(-maxShift)) - offset; back > 0 && back < maxShift && c.offset(t.Add(-back)) != offset {
			return false
		}
		for skipped := offset - c.offset(t.Add(-time.Minute)); skipped > 0 && skipped < maxShift; skipped -= time.Minute {
			if c.matches(wall.Add(-skipped)) {
				return true
			}
		}
	}
	return c.matches(wall)
}

func (c cronTime) offset(t time.Time) time.Duration {
	_, seconds := t.In(c.zone).Zone()
	return time.Duration(seconds) * time.Second
}

func (c cronTime) matches(wall time.Time) bool {
	s := c.spec
	has := func(set uint64, n int) bool { return set>>n&1 != 0 }
	if !has(s.Minute, wall.Minute()) || !has(s.Hour, wall.Hour()) || !has(s.Month, int(wall.Month())) {
		return false
	}
	day, weekday := has(s.Dom, wall.Day()), has(s.Dow, int(wall.Weekday()))
	if (s.Dom|s.Dow)&starBit != 0 {
		return day && weekday
	}
	return day || weekday
}
