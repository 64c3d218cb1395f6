package main

import (
	"github.com/fdengine/fullduplex/jobs/cmd/jobsub/internal/state"
	"github.com/fdengine/fullduplex/jobs/cmd/jobsub/internal/submit"
)

// resolveFormat reconciles --format with the format in a state file when either is "auto".
//
// New state files store the detected format. A file that stores "auto" comes from an older version,
// in which "auto" was the default. Its run can therefore be resumed without --format, and its jobs
// were assigned to targets by that version's hash function.
func (w *work) resolveFormat(past *state.Past) error {
	if past.Origin.Settings["format"] == "ndjson" && !w.formatGiven { // the state file overrides the input's extension
		w.options.Format, w.formatName = submit.FormatNDJSON, "ndjson"
	}
	legacy := past.Origin.Settings["format"] == "auto"
	auto := w.options.Format == submit.FormatAuto
	if !legacy && !auto {
		return nil
	}
	f, err := w.reopen()
	if err != nil {
		return err
	}
	defer f.Close()
	detected, err := submit.DetectFormat(f, w.options.MaxLine)
	if err != nil {
		return err
	}
	if w.formatGiven && !auto && w.options.Format != detected {
		return nil // Past.Matches reports the conflict
	}
	w.options.Format = detected
	switch {
	case legacy:
		w.formatName, w.target.LegacyHash = "auto", true
	case detected == submit.FormatLines:
		w.formatName = "lines"
	default:
		w.formatName = "ndjson"
	}
	return nil
}
