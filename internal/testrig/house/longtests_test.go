package house_test

import (
	"os"
	"path"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// A stale line in .ci/long-tests would move a renamed test back into make test unnoticed. A package
// that is listed both whole and by a test would have its other tests run nowhere.
func TestListOfLongTestsIsCurrent(t *testing.T) {
	exists, declaration := map[string]bool{}, regexp.MustCompile(`(?m)^func (Test\w+)\(`)
	for _, name := range files(t, true) {
		if strings.HasSuffix(name, "_test.go") {
			code, err := os.ReadFile(filepath.Join(root, name))
			require.NoError(t, err)
			exists[path.Dir(name)] = true
			for _, m := range declaration.FindAllSubmatch(code, -1) {
				exists[path.Dir(name)+" "+string(m[1])] = true
			}
		}
	}
	lines := linesOf(t, filepath.Join(root, ".ci", "long-tests"))
	lines = append(lines, linesOf(t, filepath.Join(root, ".ci", "separate-tests"))...)
	for _, line := range lines {
		assert.True(t, exists[line], "no such package or test: %s", line)
		if pkg, _, single := strings.Cut(line, " "); single {
			assert.NotContains(t, lines, pkg, "%s is also listed whole", pkg)
		}
	}
}

// linesOf returns the lines of a file, without comments and empty lines.
func linesOf(t *testing.T, name string) (lines []string) {
	text, err := os.ReadFile(name)
	require.NoError(t, err)
	for line := range strings.Lines(string(text)) {
		line = strings.TrimSpace(line)
		if line != "" && line[0] != '#' {
			lines = append(lines, line)
		}
	}
	return lines
}
