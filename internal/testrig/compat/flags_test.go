//go:build unix

package compat_test

import (
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

var (
	commandList = regexp.MustCompile(`(?s)\nAvailable Commands:\n(.*?)\n\n`)
	flagLine    = regexp.MustCompile(`(?m)^ +(?:(-\w), )?--?([\w-]+)(?:\[=true\|false\])?( \S+)?  .*?(?:\(default (\S+)\))?$`)
)

// addFlags records each flag listed in the help of command and of its subcommands.
func (f *facts) addFlags(t *testing.T, command string) {
	home := t.TempDir()
	help, _ := run(t, home, command+" --help") // ignore the error, because fdproxy --help exits with status 1
	_, usage, found := strings.Cut(help, "Usage")
	require.True(t, found, help)
	// Package flag prints each description on a line of its own.
	for _, m := range flagLine.FindAllStringSubmatch(strings.ReplaceAll(usage, "\n    \t", "  "), -1) {
		short := m[1]
		name := m[2]
		value := m[3]
		preset := m[4]
		if value != "" {
			value = " VALUE"
		}
		f.add("%s --%s%s", command, name, value)
		if short != "" {
			f.add("%s --%s is also %s", command, name, short)
		}
		if preset != "" && !strings.Contains(preset, home) {
			f.add("%s --%s defaults to %s", command, name, preset)
		}
	}
	if m := commandList.FindStringSubmatch(usage); m != nil {
		for _, line := range lines(m[1]) {
			f.addFlags(t, command+" "+strings.Fields(line)[0])
		}
	}
}

func TestReleasedCommandsFlagsAndDefaultsRemain(t *testing.T) {
	var f facts
	for name := range packages {
		f.addFlags(t, name)
	}
	f.check(t, "flags.txt")
}

func TestEachCommandPrintsItsVersion(t *testing.T) {
	if *record != "" {
		t.Skip("nothing to record")
	}
	for name := range packages {
		require.Regexp(t, "^"+name+` version \S+\n$`, mustRun(t, t.TempDir(), name+" --version"))
	}
}
