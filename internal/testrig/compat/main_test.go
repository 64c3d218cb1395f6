//go:build unix

// Package compat_test compares the commands with earlier releases, from the outside.
//
// Each directory in testdata is named after a commit and holds what that commit's binaries wrote.
// That of the last release also holds what they answered. With -record the same tests write such a directory; make fixtures does that.
// The test cache cannot see changes in the commands, so run the package with -count=1.
package compat_test

import (
	"context"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"

	"github.com/fdengine/fullduplex/internal/testrig/process"
)

var (
	source   = flag.String("source", "../../..", "source tree to build the commands from")
	record   = flag.String("record", "", "write fixtures to this directory instead of checking them")
	fixtures = flag.String("fixtures", "testdata", "directory with one subdirectory per release")
	fresh    = flag.Bool("fresh", false, "the fixtures were just recorded, so no job has expired")
)

var packages = map[string]string{
	"jobd": "jobs/cmd/jobd", "jobsub": "jobs/cmd/jobsub", "fdqueue": "jobs/cmd/fdqueue", "fdproxy": "fdproxy", "fleet": "fleet",
}

var binDir = sync.OnceValues(func() (string, error) { return os.MkdirTemp("", "compat") })

func TestMain(m *testing.M) {
	goleak.VerifyTestMain(m, goleak.Cleanup(func(code int) {
		if dir, err := binDir(); err == nil {
			_ = os.RemoveAll(dir)
		}
		os.Exit(code)
	}))
}

// binary builds a command on first use and returns its path.
func binary(t *testing.T, name string) string {
	t.Helper()
	if testing.Short() {
		t.Skip("-short: builds the commands")
	}
	dir, err := binDir()
	require.NoError(t, err)
	path := filepath.Join(dir, name)
	if _, err := os.Stat(path); err != nil {
		out, err := exec.Command("go", "build", "-C", filepath.Join(*source, packages[name]), "-ldflags=-s -w", "-o", path, ".").CombinedOutput()
		require.NoError(t, err, "%s", out)
	}
	return path
}

// run executes a command line, split at spaces, with dir as its working and home directory.
func run(t *testing.T, dir, line string) (output string, err error) {
	t.Helper()
	args := strings.Fields(line)
	path := binary(t, args[0])
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	cmd := exec.CommandContext(ctx, path, args[1:]...)
	cmd.Dir, cmd.Env = dir, []string{"HOME=" + dir, "PATH=" + os.Getenv("PATH")}
	process.KillWithParent(cmd)
	out, err := cmd.CombinedOutput()
	return string(out), err
}

func mustRun(t *testing.T, dir, line string) string {
	t.Helper()
	out, err := run(t, dir, line)
	require.NoError(t, err, "%s\n%s", line, out)
	return out
}

func read(t *testing.T, dir, name string) string {
	t.Helper()
	b, err := os.ReadFile(filepath.Join(dir, name))
	require.NoError(t, err)
	return string(b)
}

func write(t *testing.T, dir, name, content string) {
	t.Helper()
	path := filepath.Join(dir, name)
	require.NoError(t, os.MkdirAll(filepath.Dir(path), 0o755))
	require.NoError(t, os.WriteFile(path, []byte(content), 0o644))
}

func lines(text string) []string { return strings.Split(strings.TrimSuffix(text, "\n"), "\n") }

func joinLines(lines []string) string { return strings.Join(lines, "\n") + "\n" }

// eachRelease runs check in a subtest for each release directory that has the named fixture.
func eachRelease(t *testing.T, name string, check func(t *testing.T, release string)) {
	t.Helper()
	root, err := filepath.Abs(*fixtures)
	require.NoError(t, err)
	paths, err := filepath.Glob(filepath.Join(root, "*", name))
	require.NoError(t, err)
	require.NotEmpty(t, paths, "no release has %s", name)
	for _, path := range paths {
		release := filepath.Dir(path)
		t.Run(filepath.Base(release), func(t *testing.T) { check(t, release) })
	}
}

// facts are one-line observations of a command's behaviour. A later version may add facts. It must
// preserve the existing ones, or list them in .ci/breaks.
type facts []string

func (f *facts) add(format string, args ...any) { *f = append(*f, fmt.Sprintf(format, args...)) }

// check requires that f includes every fact in the last release's file called name. With -record it
// writes that file instead.
func (f facts) check(t *testing.T, name string) {
	t.Helper()
	if *record != "" {
		slices.Sort(f)
		write(t, *record, name, joinLines(slices.Compact(f)))
		return
	}
	releases, breaks := lines(read(t, ciDir, "releases")), lines(read(t, ciDir, "breaks"))
	last := filepath.Join(*fixtures, releases[len(releases)-1])
	for _, want := range lines(read(t, last, name)) {
		if !slices.Contains(f, want) && !slices.Contains(breaks, want) {
			t.Errorf("removed or changed: %s", want)
		}
	}
}
