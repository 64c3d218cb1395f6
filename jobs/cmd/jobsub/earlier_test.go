package main

import (
	"bytes"
	"compress/gzip"
	"errors"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/testserver"
)

func TestResumeThatDoesNotBeginCountsEarlierJobs(t *testing.T) {
	t.Parallel()
	s := testserver.StartRedis(t, testserver.RedisOptions{})
	for _, c := range []struct {
		name, input string
		flags       []string // without these, a run is refused
	}{
		{"in.csv", "Title\nid,n\n1,a\n\n2,b\nid,n\nx,corrupt\n3,c\n", []string{`--payload="${id:int}"`}},
		{"in.csv", "1,a\n2,b\n3,c\n", []string{"--columns=id,n"}},
		{"in.csv", "id\n0\n1\n2\n3\n", []string{"--from-line=3"}},
		{"in.txt", "a\n\nb\n \nc\n", []string{"--format=lines"}},
		{"in.json", "[1,2,\n3]", []string{"--raw"}},
		{"in.ndjson", "1\n\n2\n{\n\"" + strings.Repeat("x", 2<<20) + "\"\n", []string{"--raw", "--max-line=3000000"}},
	} {
		s.Text("FLUSHALL")
		args := []string{"submit", "--to", "redis://" + s.Addr() + "?list=l", "--skip-corrupt", "--resume", filepath.Join(t.TempDir(), "state"), namedFile(t, c.name, c.input)}
		code, _, errs := jobsub("", slices.Concat(args, c.flags)...)
		require.Zero(t, code, errs)
		require.Equal(t, "3", s.Text("LLEN", "l"))
		for _, flags := range [][]string{nil, append(c.flags, "--limit=0"), append(c.flags, "--report", filepath.Join(t.TempDir(), "missing", "report"))} {
			code, _, errs = jobsub("", slices.Concat(args, flags)...)
			require.Equal(t, exitFailed, code, errs)
			require.Equal(t, "jobsub: the run failed before it began; earlier runs queued 3 jobs", lastLine(errs), "%s: %s", c.flags, errs)
			require.NotContains(t, errs, "delet")
		}
	}
}

func TestResumeWithAnotherInputGivesOnlyALine(t *testing.T) {
	t.Parallel()
	s := testserver.StartRedis(t, testserver.RedisOptions{})
	in := namedFile(t, "in.csv", "id\n1\n\n2\n")
	args := []string{"submit", "--to", "redis://" + s.Addr() + "?list=l", "--resume", filepath.Join(t.TempDir(), "state"), in}
	code, _, errs := jobsub("", append(args, "--limit=0")...)
	require.Equal(t, exitFailed, code)
	require.Equal(t, "jobsub: the run failed before it began", lastLine(errs))
	code, _, errs = jobsub("", args...)
	require.Zero(t, code, errs)

	const want = "jobsub: the run failed before it began; earlier runs got as far as line 4"
	require.NoError(t, os.WriteFile(in, []byte("id\n7\n8\n9\n"), 0o600))
	_, _, errs = jobsub("", args...)
	require.Equal(t, want, lastLine(errs))
	require.NoError(t, os.Remove(in))
	_, _, errs = jobsub("", args...)
	require.Equal(t, want, lastLine(errs))
}

// When a resumed run omits --encoding, every row is corrupt, including the row already sent.
func TestNoValidJobKeepsAStateThatHasSentOne(t *testing.T) {
	t.Parallel()
	s := testserver.StartRedis(t, testserver.RedisOptions{})
	for table, hasSent := range map[string]bool{"n,name\n1,Zo\xeb\nx,bob\n": true, "n,name\nx,bob\n": false} {
		args := []string{"submit", "--to", "redis://" + s.Addr() + "?list=l", "--payload", `"${n:int}"`,
			"--resume", filepath.Join(t.TempDir(), "state"), namedFile(t, "in.csv", table)}
		code, _, errs := jobsub("", append(args, "--encoding=windows-1252")...)
		require.Equal(t, exitFailed, code, errs)
		for _, mode := range []string{"--dry-run", "--quiet"} {
			_, _, errs = jobsub("", append(args, mode)...)
			require.Contains(t, errs, "no valid job")
			require.Equal(t, !hasSent, strings.Contains(errs, "delete"), errs)
		}
	}
}

func TestResumeThatProvesALossCountsTheJobsInDoubt(t *testing.T) {
	t.Parallel()
	s := testserver.StartRedis(t, testserver.RedisOptions{})
	args := []string{"submit", "--to", "redis://" + s.Addr() + "?list=l", "--idempotent", "--resume", filepath.Join(t.TempDir(), "state"), file(t, jsonLines(5))}
	code, _, errs := jobsub("", append(args, "--limit=3")...)
	require.Zero(t, code, errs)
	s.Text("FLUSHALL")
	_, _, errs = jobsub("", args...)
	require.Equal(t, "jobsub: the run failed before it began; earlier runs left 3 jobs in doubt", lastLine(errs))
}

// cuttingWriter stands in for standard error, and shortens the input as soon as the run shows its header.
type cuttingWriter struct {
	strings.Builder
	cut func()
}

func (w *cuttingWriter) Write(p []byte) (int, error) {
	if bytes.Contains(p, []byte(headerNotice)) {
		w.cut()
	}
	return w.Builder.Write(p)
}

func TestResumeThatStopsAmongEarlierLinesClaimsNoPartialCount(t *testing.T) {
	t.Parallel()
	s := testserver.StartRedis(t, testserver.RedisOptions{})
	var packed bytes.Buffer
	zip, err := gzip.NewWriterLevel(&packed, gzip.NoCompression)
	require.NoError(t, err)
	_, err = io.WriteString(zip, "name\n"+strings.Repeat(strings.Repeat("x", 999)+"\n", 5000))
	require.NoError(t, errors.Join(err, zip.Close()))
	in := namedFile(t, "in.csv.gz", packed.String())
	args := []string{"submit", "--to", "redis://" + s.Addr() + "?list=l", "--resume", filepath.Join(t.TempDir(), "state"), in}
	code, _, errs := jobsub("", args...)
	require.Zero(t, code, errs)
	w := &cuttingWriter{cut: func() { assert.NoError(t, os.Truncate(in, 4<<20)) }}
	require.Equal(t, exitFailed, run(args, std{strings.NewReader(""), io.Discard, w}), w.String())
	require.Equal(t, "jobsub: the run failed before it began; earlier runs got as far as line 5001", lastLine(w.String()))
}
