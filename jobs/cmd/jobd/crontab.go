package main

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/cespare/xxhash/v2"
	"github.com/robfig/cron/v3"

	"github.com/fdengine/fullduplex/jobs/wire"
)

// entry is one line of a crontab.
type entry struct {
	text string
	cron.Schedule
	queue   string
	payload []byte // shared by all its jobs
}

// readCrontab returns all entries, or all faults.
func readCrontab(r io.Reader) (all []entry, err error) {
	var errs []error
	zone := time.Local
	lines := bufio.NewScanner(r)
	lines.Buffer(nil, 2*wire.MaxPayload)
	for n := 1; lines.Scan(); n++ {
		text := strings.TrimSpace(lines.Text())
		if text == "" || text[0] == '#' {
			continue
		}
		if name, ok := strings.CutPrefix(text, "CRON_TZ="); ok {
			zone, err = time.LoadLocation(name)
		} else {
			var e entry
			if e, err = readEntry(text, zone); err == nil {
				all = append(all, e)
			}
		}
		if err != nil {
			errs = append(errs, fmt.Errorf("line %d: %w", n, err))
		}
	}
	if errs = append(errs, lines.Err()); len(all) == 0 {
		errs = append(errs, errors.New("it has no entry"))
	}
	return all, errors.Join(errs...)
}

func readEntry(text string, zone *time.Location) (e entry, err error) {
	n := 5 // minute, hour, day of month, month, day of week
	if text[0] == '@' {
		n = 1
	}
	rest := text
	var words [6]string // the last one is the queue
	for i := range n + 1 {
		end := strings.IndexAny(rest+" ", " \t")
		words[i], rest = rest[:end], strings.TrimLeft(rest[end:], " \t")
	}
	e = entry{text: text, queue: words[n], payload: []byte(rest)}
	if e.Schedule, err = cron.ParseStandard("CRON_TZ=" + zone.String() + " " + strings.Join(words[:n], " ")); err != nil {
		return e, err
	}
	if e.Next(time.Now()).IsZero() {
		return e, errors.New("there is no such day")
	}
	j := e.job(time.Now())
	return e, j.Validate()
}

// job is what the entry makes for the time at. Its id is the same wherever and however often it is made.
func (e *entry) job(at time.Time) wire.Job {
	return wire.Job{
		ID:    fmt.Sprintf("cron-%s-%016x", at.UTC().Format("20060102T1504Z"), xxhash.Sum64String(e.text)),
		Queue: e.queue, Payload: e.payload, Due: at,
	}
}

// due returns the jobs of all entries after from and until to, by time.
func due(all []entry, from, to time.Time) (jobs []wire.Job) {
	for i := range all {
		for at := all[i].Next(from); !at.IsZero() && !at.After(to); at = all[i].Next(at) {
			jobs = append(jobs, all[i].job(at))
		}
	}
	slices.SortStableFunc(jobs, func(a, b wire.Job) int { return a.Due.Compare(b.Due) })
	return jobs
}
