package main

import (
	"slices"
	"time"
)

// maxCatchUp is the age beyond which a missed run is not submitted.
const maxCatchUp = 24 * time.Hour

// period is the wall-clock time after from, up to and including to.
type period struct{ from, to time.Time }

func (p period) empty() bool { return !p.from.Before(p.to) }

// coverage holds the periods whose runs a scheduler has submitted, sorted and disjoint. It has a
// single period unless the clock has jumped. A simple high-water mark would not do: it would stop
// all scheduling after the clock had briefly been far ahead.
type coverage []period

// advance returns the periods whose runs must be submitted at now, and records them as covered.
// tooOld is the missed period that is older than maxCatchUp; it is usually empty.
func (c *coverage) advance(now time.Time) (submit []period, tooOld period) {
	now = now.Round(0) // strip the monotonic reading, which would hide clock steps and suspends
	window := period{c.resumeAt(now.Add(-submitAhead)), now.Add(submitAhead)}
	if limit := now.Add(-maxCatchUp); window.from.Before(limit) {
		tooOld, window.from = period{window.from, limit}, limit
	}
	return c.add(window), tooOld
}

// resumeAt returns the end of the last period that begins by t, or t if there is none.
func (c coverage) resumeAt(t time.Time) time.Time {
	for _, p := range slices.Backward(c) {
		if !p.from.After(t) {
			return p.to
		}
	}
	return t
}

// add marks window as covered and returns the parts of it that were not covered before.
func (c *coverage) add(window period) (gaps []period) {
	for _, p := range *c {
		if p.to.After(window.from) && p.from.Before(window.to) {
			gaps = append(gaps, period{window.from, p.from})
			window.from = p.to
		}
	}
	gaps = slices.DeleteFunc(append(gaps, window), period.empty)

	all := append(*c, gaps...)
	slices.SortFunc(all, func(a, b period) int { return a.from.Compare(b.from) })
	var merged coverage
	for _, p := range all {
		if last := len(merged) - 1; last >= 0 && merged[last].to.Equal(p.from) {
			merged[last].to = p.to
		} else {
			merged = append(merged, p)
		}
	}
	*c = merged
	return gaps
}
