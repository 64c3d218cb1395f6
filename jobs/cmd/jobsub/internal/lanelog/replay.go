package lanelog

import (
	"cmp"
	"errors"
	"iter"
	"maps"
	"net/url"
	"slices"
	"strconv"
	"strings"
)

// Job is what the journal holds about a line in doubt that was last planned for a lane.
type Job struct {
	Line        int64
	Target, Key string // empty if no batch with the line was about to be sent
	Position    int64
	Excluded    bool // the job was refused, or failed without a position
	Dropped     bool // the job was dropped for its id, which a lane counts as appended
	ReusesID    bool // an earlier record has its id and other data, so a count does not settle it
}

// Entry is one record of the journal.
type Entry struct {
	Fields []string
	Resent func(line int64) bool // nil if the record has no such line
}

type anchor struct {
	target, key  string
	before, line int64
}

// replayed is a series as the journal describes it.
type replayed struct {
	anchors           []anchor // those that the planned lines have not reached yet, by line
	current           anchor   // the one that they have; its field before counts them
	excluded, dropped map[int64]bool
}

// Replay returns the jobs among the lines in doubt, in their order. It ranges twice over journal,
// because a line is planned before its anchor is known, and keeping all plans would take memory in
// proportion to the input.
func Replay(journal iter.Seq2[Entry, error], inDoubt func(line int64) bool) ([]Job, error) {
	all := map[string]*replayed{}
	for entry, err := range journal {
		for i := 0; i < len(entry.Fields) && err == nil; i++ {
			id, field, _ := strings.Cut(entry.Fields[i], ",")
			if all[id] == nil {
				all[id] = &replayed{excluded: map[int64]bool{}, dropped: map[int64]bool{}}
			}
			err = all[id].read(field, inDoubt)
		}
		if err != nil {
			return nil, err
		}
	}
	if len(all) == 0 {
		return nil, nil
	}
	jobs := map[int64]*Job{}
	for entry, err := range journal {
		if entry.Resent != nil { // the lane says nothing about a later send, unless that is planned too
			maps.DeleteFunc(jobs, func(line int64, _ *Job) bool { return entry.Resent(line) })
		}
		for i := 0; i < len(entry.Fields) && err == nil; i++ {
			id, field, _ := strings.Cut(entry.Fields[i], ",")
			if plan, ok := strings.CutPrefix(field, "p,"); ok {
				err = all[id].number(plan, inDoubt, jobs)
			}
		}
		if err != nil {
			return nil, err
		}
	}
	sorted := make([]Job, 0, len(jobs))
	for _, j := range jobs {
		sorted = append(sorted, *j)
	}
	slices.SortFunc(sorted, func(a, b Job) int { return cmp.Compare(a.Line, b.Line) })
	return sorted, nil
}

// read takes in an anchor, or excluded or dropped lines.
func (s *replayed) read(field string, inDoubt func(int64) bool) error {
	switch parts := strings.Split(field, ","); {
	case parts[0] == "p" && len(parts) == 2:
		return nil
	case parts[0] == "x" && len(parts) == 2:
		return markLines(s.excluded, parts[1], inDoubt)
	case parts[0] == "k" && len(parts) == 2:
		return markLines(s.dropped, parts[1], inDoubt)
	case parts[0] == "a" && len(parts) == 5:
		var a anchor
		var errs [4]error
		a.target, errs[0] = url.QueryUnescape(parts[1])
		a.key, errs[1] = url.QueryUnescape(parts[2])
		a.before, errs[2] = strconv.ParseInt(parts[3], 10, 64)
		a.line, errs[3] = strconv.ParseInt(parts[4], 10, 64)
		for len(s.anchors) > 0 && s.anchors[len(s.anchors)-1].line >= a.line { // a batch has moved to a new lane
			s.anchors = s.anchors[:len(s.anchors)-1]
		}
		s.anchors = append(s.anchors, a)
		return errors.Join(errs[:]...)
	}
	return errors.New("no field of a lane")
}

// markLines adds the lines of text that are in doubt to set.
func markLines(set map[int64]bool, text string, inDoubt func(int64) bool) error {
	marked, err := parseLines(text)
	for line := range marked.all() {
		if inDoubt(line) {
			set[line] = true
		}
	}
	return err
}

// number gives the next planned lines their positions, and adds those in doubt to jobs.
func (s *replayed) number(plan string, inDoubt func(int64) bool, jobs map[int64]*Job) error {
	planned, err := parseLines(plan)
	for line := range planned.all() {
		for len(s.anchors) > 0 && s.anchors[0].line <= line {
			s.current, s.anchors = s.anchors[0], s.anchors[1:]
		}
		s.current.before++
		if inDoubt(line) {
			jobs[line] = &Job{
				Line: line, Target: s.current.target, Key: s.current.key, Position: s.current.before,
				Excluded: s.excluded[line], Dropped: s.dropped[line],
			}
		}
	}
	return err
}
