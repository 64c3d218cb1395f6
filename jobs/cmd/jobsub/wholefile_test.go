package main

import (
	"bytes"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/relay"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
)

// rewritingTarget returns a list on s. The function rewrite makes the next connection to it replace the
// content of the file name, which jobsub has opened by then.
func rewritingTarget(t *testing.T, s *testserver.Redis, name string) (to string, rewrite func(content string)) {
	next := make(chan string, 1)
	var writing sync.Mutex
	link := relay.Start(t, s.Addr(), relay.Options{OnLink: func(*relay.Link) {
		writing.Lock()
		defer writing.Unlock()
		if len(next) == 0 {
			return
		}
		if err := os.WriteFile(name, []byte(<-next), 0o600); err != nil {
			t.Error(err)
		}
	}})
	return "redis://" + link.Addr() + "?list=jobs", func(content string) { next <- content }
}

// numberedRows returns n lines of eight bytes.
func numberedRows(n int) string {
	var rows strings.Builder
	for i := range n {
		fmt.Fprintln(&rows, 7_000_000+i)
	}
	return rows.String()
}

func TestAFileThatShrinksFailsTheRun(t *testing.T) {
	t.Parallel()
	s := testserver.StartRedis(t, testserver.RedisOptions{})
	rows := numberedRows(100)
	for _, format := range []string{"lines", "ndjson --raw", "json --raw", "csv --columns id"} {
		for _, size := range []int{0, 5, 8*3 + 5, 8 * 50, 8*50 + 5} {
			name := file(t, rows)
			to, rewrite := rewritingTarget(t, s, name)
			rewrite(rows[:size])
			s.Text("FLUSHALL")
			code, _, errs := jobsub("", append([]string{"submit", "--idempotent", "--to", to, name, "--format"}, strings.Fields(format)...)...)
			require.Equal(t, exitFailed, code, "%s, %d: %s", format, size, errs)
			require.Contains(t, errs, "the file has shrunk")
			require.Equal(t, size/8, s.Int("LLEN", "jobs"), "%s, %d: %s", format, size, errs)
		}
	}
}

func TestStandardInputMayGrowButNotShrink(t *testing.T) {
	t.Parallel()
	s := testserver.StartRedis(t, testserver.RedisOptions{})
	for rows, code := range map[int]int{99: exitFailed, 100: exitDone, 120: exitDone} {
		in, err := os.Open(file(t, numberedRows(100)))
		require.NoError(t, err)
		_, err = in.Seek(8*10, io.SeekStart) // as after a shell's "read"
		require.NoError(t, err)
		to, rewrite := rewritingTarget(t, s, in.Name())
		rewrite(numberedRows(rows))
		s.Text("FLUSHALL")
		var errs bytes.Buffer
		require.Equal(t, code, run([]string{"submit", "--idempotent", "--to", to, "--format", "lines"}, std{in, io.Discard, &errs}), errs.String())
		require.Equal(t, rows-10, s.Int("LLEN", "jobs"))
	}
}

func TestAResumeFailsUntilAShrunkFileIsRestored(t *testing.T) {
	t.Parallel()
	s := testserver.StartRedis(t, testserver.RedisOptions{})
	rows := numberedRows(100)
	name := file(t, rows)
	to, rewrite := rewritingTarget(t, s, name)
	args := []string{"submit", "--idempotent", "--to", to, "--format", "lines", "--resume", filepath.Join(t.TempDir(), "state"), name}
	code, _, errs := jobsub("", append(args, "--limit=50")...)
	require.Zero(t, code, errs)
	for _, size := range []int{8*20 + 5, 8*70 + 5} {
		rewrite(rows[:size])
		code, _, errs = jobsub("", args...)
		require.Equal(t, exitFailed, code, errs)
		require.Contains(t, errs, "get a complete copy")
		require.NoError(t, os.WriteFile(name, []byte(rows), 0o600))
	}
	code, _, errs = jobsub("", append(args, "--verify")...)
	require.Zero(t, code, errs)
	require.Equal(t, 100, s.Int("LLEN", "jobs"))
}

// --wait reads the input again after the run, and must not wait for only the part that is left.
func TestAReopenedInputMustNotHaveShrunk(t *testing.T) {
	w := &work{input: file(t, numberedRows(2)), bytes: int64(len(numberedRows(3)))}
	in, err := w.reopen()
	require.NoError(t, err)
	defer in.Close()

	_, err = io.ReadAll(in)
	require.ErrorContains(t, err, "shrunk")
}
