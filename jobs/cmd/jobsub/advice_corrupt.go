package main

import (
	"errors"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"

	"github.com/fdengine/fullduplex/jobs/cmd/jobsub/internal/records"
	"github.com/fdengine/fullduplex/jobs/cmd/jobsub/internal/state"
	"github.com/fdengine/fullduplex/jobs/cmd/jobsub/internal/submit"
)

// maxPrintedList is the size in bytes of the longest list of lines that is printed. A longer one goes to a
// file, since it may not fit on a command line.
const maxPrintedList = 1000

// skippedLines has the corrupt lines of a run, by the option that their error names.
type skippedLines map[records.Remedy]*state.Set

func (s skippedLines) add(line int64, err error) {
	remedy := records.RemedyOf(err)
	if s[remedy] == nil {
		s[remedy] = new(state.Set)
	}
	s[remedy].Add(line, line)
}

// adviseOnCorrupt tells a run without --resume how to send its corrupt records, and no others. restart is the
// line at which other advice starts over, or 0.
func (w *work) adviseOnCorrupt(e runResult, restart int64) {
	a := e.account
	if a.Corrupt == 0 || a.Answered+a.Maybe == 0 {
		return
	}

	w.say("another run of this input would repeat the jobs that were sent, so submit corrected records from a separate file")
	for _, remedy := range slices.Sorted(maps.Keys(w.skipped)) {
		lines := w.skipped[remedy]
		if restart > 0 {
			lines.RemoveRange(restart, a.Lines)
		}
		if lines.Count() == 0 {
			continue
		}

		list, err := w.listOf(*lines)
		switch {
		case err != nil:
			w.say("the lines of %d corrupt records cannot be listed: %v", lines.Count(), err)
		case list == "":
		case remedy == 0:
			w.say("if another option cures the records whose error names none, repeat the command with it and --only-lines %s", list)
		default:
			w.say("to send just the records that need it, repeat the command with %v --only-lines %s", remedy, list)
		}
	}
	if errors.Is(e.err, submit.ErrCorrupt) {
		w.say("add the option that the error names only together with the --from-line below")
	}
}

// listOf returns the value of --only-lines for lines. It returns "" if that needs a file although the user has
// given the records up, so that a regular load leaves none behind.
func (w *work) listOf(lines state.Set) (string, error) {
	list := lines.String()
	switch {
	case len(list) <= maxPrintedList:
		return list, nil
	case w.skipCorrupt:
		return "", nil
	}

	f, err := os.CreateTemp("", "jobsub-lines-")
	if err != nil {
		return "", err
	}
	_, err = fmt.Fprintln(f, list)
	return "@" + f.Name(), errors.Join(err, f.Close())
}

// readOnlyLines returns the lines that a value of --only-lines names.
func readOnlyLines(value string) (*state.Set, error) {
	if name, ok := strings.CutPrefix(value, "@"); ok {
		text, err := os.ReadFile(name)
		if err != nil {
			return nil, err
		}
		value = strings.TrimSpace(string(text))
	}

	lines := new(state.Set)
	if lines.Parse(value) != nil {
		return nil, errors.New("want numbers and ranges such as 3,7-9, or @FILE with such a list")
	}
	return lines, nil
}
