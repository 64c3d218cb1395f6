package main

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
)

// The files that a complete run updates.
const (
	manual    = "docs/PERFORMANCE.md"
	chartFile = "docs/images/peers.svg"
	readme    = "README.md"
)

var errNoMarkers = errors.New("no markers")

// publish writes the sections into docs/PERFORMANCE.md. With the section that compares client
// libraries, it also writes the chart and, if the README has markers for them, the headline
// figures.
func (r *run) publish(sections []section) error {
	path := func(name string) string { return filepath.Join(r.options.root, name) }
	for _, s := range sections {
		if err := fill(path(manual), s); err != nil {
			return err
		}
		if s.command != clientCommand {
			continue
		}
		if err := os.WriteFile(path(chartFile), []byte(r.results.chart()), 0o644); err != nil {
			return err
		}
		figures := section{clientCommand, r.results.summary("ratio on loopback to "+libraries("rueidis|valkey-go|go-redis"), headlines)}
		if err := fill(path(readme), figures); errors.Is(err, errNoMarkers) {
			fmt.Printf("\n%v. Its headline figures are:\n\n%s", err, figures.text)
		} else if err != nil {
			return err
		}
	}
	return nil
}

// fill writes s into a file, replacing the text between the section's begin and end markers.
func fill(file string, s section) error {
	document, err := os.ReadFile(file)
	if err != nil {
		return err
	}
	begin, end := "<!-- "+s.command+": begin -->\n", "<!-- "+s.command+": end -->"
	before, rest, begins := strings.Cut(string(document), begin)
	_, after, ends := strings.Cut(rest, end)
	if !begins || !ends {
		return fmt.Errorf("%s has %w for %s", file, errNoMarkers, s.command)
	}
	return os.WriteFile(file, []byte(before+begin+"\n"+s.text+end+after), 0o644)
}
