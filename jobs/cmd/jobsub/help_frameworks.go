package main

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/fdengine/fullduplex/internal/framework"
	"github.com/fdengine/fullduplex/jobs/internal/text"
)

// This file derives the parts of the help that list the frameworks.

func frameworkTargets() (targets []string) {
	for _, key := range framework.Keys() {
		targets = append(targets, key+"=")
	}
	return targets
}

// otherFrameworkTargets lists the framework targets other than Sidekiq, which rootHelp uses as its
// example. The list is formatted as two lines of rootHelp's right column.
func otherFrameworkTargets() string {
	const onFirstLine, indent = 2, 53
	others := slices.DeleteFunc(frameworkTargets(), func(target string) bool { return target == framework.Sidekiq.Key+"=" })
	return strings.Join(others[:onFirstLine], ", ") + ",\n" + strings.Repeat(" ", indent) + text.List(others[onFirstLine:], "and")
}

func frameworksWithKwargs() string {
	var titles []string
	for _, f := range framework.All {
		if f.Kwargs || f.KwargsWith != "" {
			titles = append(titles, cmp.Or(f.KwargsWith, f.Title))
		}
	}
	return strings.Join(titles, ", ")
}

func frameworksWithPayload() string {
	var titles []string
	for _, f := range framework.All {
		if f.Payload {
			titles = append(titles, f.Title)
		}
	}
	return text.List(titles, "and")
}

// frameworkUsages returns a table of the frameworks' parameters.
func frameworkUsages() string {
	var width int
	for _, f := range framework.All {
		width = max(width, len(f.Title))
	}
	var rows []string
	for _, f := range framework.All {
		rows = append(rows, fmt.Sprintf("    %-*s  %s", width, f.Title, f.Usage+", remember=24h"))
	}
	return strings.Join(rows, "\n")
}
