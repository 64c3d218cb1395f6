//go:build unix

package compat_test

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

const ciDir = "../../../.ci"

func TestEachListedBreakHasAnUpgradeStep(t *testing.T) {
	newest := strings.Split(read(t, ciDir, "../CHANGELOG.md"), "\n## ")[1]
	_, upgrading, _ := strings.Cut(newest, "\n### Upgrading\n")
	upgrading, _, _ = strings.Cut(upgrading, "\n### ")
	upgrading = strings.Join(strings.Fields(upgrading), " ")

	var step string
	for _, line := range lines(read(t, ciDir, "breaks")) {
		if text, ok := strings.CutPrefix(line, "step: "); ok {
			step = text
		} else if line != "" && line[0] != '#' {
			require.NotEmpty(t, step, "no step precedes %q", line)
			require.Contains(t, upgrading, step, "the step for %q", line)
		}
	}
}
