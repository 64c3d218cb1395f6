package main

import (
	"github.com/fdengine/fullduplex/jobs/state"
	"github.com/fdengine/fullduplex/jobs/submit"
)

// resolveFormat reconciles --format with a state file when either says "auto".
//
// New state files store the detected format. One that stores "auto" was written when that was the
// default, so it also resumes without --format, and its jobs were spread by the legacy hash.
func (w *work) resolveFormat(past *state.Past) error {
	if past.Origin.Settings["format"] == "ndjson" && !w.formatGiven { // whatever the file is named
		w.options.Format, w.settings["format"] = submit.FormatNDJSON, "ndjson"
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
		w.settings["format"], w.target.LegacyHash = "auto", true
	case detected == submit.FormatLines:
		w.settings["format"] = "lines"
	default:
		w.settings["format"] = "ndjson"
	}
	return nil
}
