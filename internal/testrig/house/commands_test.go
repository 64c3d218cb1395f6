package house_test

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

var (
	testCommand  = regexp.MustCompile(`(?:cd (\S+) && )?(?:go test|\$\(GO\) test|\$\(RACE_TEST\)|make (producer|matrix)) [^` + "`" + `#\n]*`)
	testPattern  = regexp.MustCompile(`[ ']-(?:test\.)?(run|bench)[ =]'?([^\s'/]+)`) // without the part for subtests
	testPackage  = regexp.MustCompile(` \./([\w/]+)`)
	testFunction = regexp.MustCompile(`(?m)^func ((?:Test|Example|Fuzz|Benchmark)\w*)\(`)

	// targetPackages has the package to which a make target passes its ARGS.
	targetPackages = map[string]string{"producer": testrig + "faults/producer", "matrix": "redis"}
)

// testNames returns the names of the tests, examples and benchmarks in a directory.
func testNames(t *testing.T, dir string) (names []string) {
	paths, err := filepath.Glob(filepath.Join(root, dir, "*_test.go"))
	require.NoError(t, err)
	for _, path := range paths {
		source, err := os.ReadFile(path)
		require.NoError(t, err)
		for _, m := range testFunction.FindAllStringSubmatch(string(source), -1) {
			names = append(names, m[1])
		}
	}
	return names
}

// deadPatterns returns the alternatives of the -run and -bench patterns in text that select nothing.
func deadPatterns(t *testing.T, text string) (dead []string) {
	for _, m := range testCommand.FindAllStringSubmatch(strings.ReplaceAll(text, "$$", "$"), -1) {
		for _, flag := range testPattern.FindAllStringSubmatch(m[0], -1) {
			var names []string
			for _, pkg := range testPackage.FindAllStringSubmatch(m[0], -1) {
				names = append(names, testNames(t, filepath.Join(m[1], pkg[1]))...)
			}
			if !testPackage.MatchString(m[0]) {
				names = testNames(t, m[1]+targetPackages[m[2]])
			}
			names = slices.DeleteFunc(names, func(name string) bool { return strings.HasPrefix(name, "Benchmark") != (flag[1] == "bench") })
			for pattern := range strings.SplitSeq(flag[2], "|") {
				if pattern != "^$" && !slices.ContainsFunc(names, regexp.MustCompile(pattern).MatchString) {
					dead = append(dead, pattern)
				}
			}
		}
	}
	return dead
}

// go test succeeds if its pattern matches nothing, so a renamed test would go unnoticed.
func TestDocumentedPatternsSelectTests(t *testing.T) {
	texts := documents(t)
	makefile, err := os.ReadFile(filepath.Join(root, "Makefile"))
	require.NoError(t, err)
	texts["Makefile"] = string(makefile)
	for name, text := range texts {
		if dead := deadPatterns(t, text); dead != nil {
			t.Errorf("%s has patterns that select no test: %q", name, dead)
		}
	}
	require.Equal(t, []string{"Gone", "Decide"}, deadPatterns(t, "`go test ./carry -run 'Decide|Gone' -bench Decide`"))
}
