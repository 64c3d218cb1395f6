package main

import (
	"cmp"
	"strconv"

	"github.com/fdengine/fullduplex/jobs/cmd/jobsub/internal/state"
	"github.com/fdengine/fullduplex/jobs/cmd/jobsub/internal/submit"
)

// earlierRuns summarizes the earlier runs recorded in a state file. The closing messages use it when
// the current run's account does not cover those runs.
//
// So a run that fails before it sends anything still reports how many jobs the earlier runs
// submitted. If the input does not match the state, it reports their last line instead.
type earlierRuns struct {
	last    int64 // last record that may have been sent; 0 if none, or if the state is unreadable
	format  submit.Format
	counted bool // the input matches the state, so the counts are valid
	queued  int64
	inDoubt int64
}

func (e earlierRuns) sentNothing() bool { return e.counted && e.queued+e.inDoubt == 0 }

// stoppedRereading reports whether an error or an interrupt stopped the run while it was still
// rereading the lines that earlier runs had processed.
func (w *work) stoppedRereading(e runResult) bool {
	past := w.options.Past
	return e.began && e.err != nil && past != nil && e.account.Lines < past.Sent
}

// readEarlierRuns counts the jobs of earlier runs. The state file stores only line numbers, so
// counting requires reading the input. The input is split into records with the settings from the
// state file, since this run's options may be the reason that the run failed.
func (w *work) readEarlierRuns() (e earlierRuns) {
	if w.resume == "" || !isFile(w.resume) {
		return e
	}
	past, err := state.Load(w.resume)
	if err != nil || past.Fresh {
		return e
	}
	settings, table := past.Origin.Settings, w.options.Input.Table
	e.last = past.Sent
	e.format, err = submit.ParseFormat(settings["format"])
	if err != nil || !isFile(w.input) {
		return e
	}
	o := submit.Options{Format: e.format}
	o.FromLine, err = strconv.ParseInt(cmp.Or(settings["from-line"], "1"), 10, 64)
	if err != nil {
		return e
	}
	o.Input.Table = submit.Table{Delimiter: table.Delimiter, Windows1252: table.Windows1252, Columns: settings["columns"]}
	if settings["columns"] == "" {
		o.Input.Table.HeaderLine = table.HeaderLine
	}
	_, err = findReading(o, func(o submit.Options) error {
		f, err := w.reopen()
		if err != nil {
			return err
		}
		defer f.Close()
		e.queued, e.inDoubt, err = o.CountEarlier(f, past)
		return err
	})
	e.counted = err == nil
	return e
}

// clause returns the part of the closing sentence about the earlier runs, or "" if there were none.
func (e earlierRuns) clause() string {
	switch {
	case e.last == 0:
		return ""
	case !e.counted:
		return "earlier runs got as far as " + e.format.Unit() + " " + strconv.FormatInt(e.last, 10)
	case e.inDoubt > 0 && e.queued == 0:
		return "earlier runs left " + spokenJobs(e.inDoubt) + " in doubt"
	case e.inDoubt > 0:
		return "earlier runs queued " + spokenJobs(e.queued) + ", and left " + grouped(e.inDoubt) + " in doubt"
	}
	return "earlier runs queued " + spokenJobs(e.queued)
}
