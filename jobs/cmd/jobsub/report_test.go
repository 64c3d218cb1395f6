package main

import (
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestReportDoesNotOverwriteInputOrStateFile(t *testing.T) {
	dir := t.TempDir()
	input := filepath.Join(dir, "in")
	state := filepath.Join(dir, "state")
	link := filepath.Join(dir, "link")
	for _, name := range []string{input, state} {
		require.NoError(t, os.WriteFile(name, []byte("keep\n"), 0o600))
	}
	require.NoError(t, os.Link(input, link))
	for _, report := range []string{input, state, link} {
		w := &work{flags: flags{report: report}, input: input, resume: state}
		require.ErrorContains(t, w.checkReportPath(), "written over", report)
	}
	for _, report := range []string{"", filepath.Join(dir, "other")} {
		w := &work{flags: flags{report: report}, input: input, resume: state}
		require.NoError(t, w.checkReportPath())
	}
}

func TestReportDoesNotOverwriteNewStateFile(t *testing.T) {
	dir := t.TempDir()
	input := filepath.Join(dir, "in")
	state := filepath.Join(dir, "state")
	link := filepath.Join(dir, "link")
	require.NoError(t, os.WriteFile(input, []byte("a\n"), 0o600))
	require.NoError(t, os.Symlink(state, link))
	submit := []string{"submit", "--quiet", "--to", "beanstalk://127.0.0.1:1/t", "--max-outage", "1ms", "--resume", state}
	for _, report := range []string{state, filepath.Join(dir, ".") + "//state", link} {
		require.NoError(t, os.RemoveAll(state))
		code, out, errs := jobsub("", append(submit, "--report", report, input)...)
		require.Equal(t, exitFailed, code)
		require.Contains(t, errs, "written over "+state)
		require.Contains(t, out, "account: accepted=0 ")
	}
	require.NoError(t, os.WriteFile(state, nil, 0o600))
	code, _, errs := jobsub("", append(submit, state)...)
	require.Equal(t, exitFailed, code)
	require.Contains(t, errs, "that is the input")
}

// readHook is an empty input that calls the function when it is read.
type readHook func()

func (f readHook) Read([]byte) (int, error) {
	f()
	return 0, io.EOF
}

// A network file system may report a failed write only when the file is closed.
func TestAReportThatCannotBeClosedFailsTheRun(t *testing.T) {
	t.Parallel()
	w := &work{std: std{out: io.Discard, err: io.Discard}}
	w.to = []string{"embedded:"}
	w.report = filepath.Join(t.TempDir(), "report")
	w.in = readHook(func() { _ = w.options.Report.(*lateFile).Close() })

	end := w.attempt(t.Context(), nil)
	require.ErrorIs(t, end.err, os.ErrClosed)
}

func TestReportFileIsCreatedLazily(t *testing.T) {
	name := filepath.Join(t.TempDir(), "report")
	require.NoError(t, os.WriteFile(name, []byte("old\n"), 0o600))
	late := &lateFile{name: name}
	require.NoError(t, late.Close())
	kept, err := os.ReadFile(name)
	require.NoError(t, err)
	require.Equal(t, "old\n", string(kept))
	require.NoError(t, late.create())
	_, err = late.Write([]byte("new\n"))
	require.NoError(t, err)
	require.NoError(t, late.Close())
	now, err := os.ReadFile(name)
	require.NoError(t, err)
	require.Equal(t, "new\n", string(now))
}

func TestReportDoesNotOverwriteStandardInput(t *testing.T) {
	submit := func(name string) (code int, errs string) {
		in, err := os.Open(name)
		require.NoError(t, err)
		defer in.Close()
		var stderr strings.Builder
		code = run([]string{"submit", "--to", "embedded:", "--format", "lines", "--report", name}, std{in, io.Discard, &stderr})
		return code, stderr.String()
	}
	name := file(t, "keep\n")
	code, errs := submit(name)
	content, err := os.ReadFile(name)
	require.NoError(t, err)
	require.Equal(t, "keep\n", string(content))
	require.Equal(t, exitFailed, code)
	require.Contains(t, errs, "written over standard input")

	_, errs = submit(os.DevNull)
	require.NotContains(t, errs, "written over", "a device, such as a terminal, may serve as both")
}

// Someone who takes --report for a switch passes the input as its value.
func TestReportSparesAForgottenInput(t *testing.T) {
	t.Parallel()
	const (
		table  = "id,name\n1,a\n"
		job    = `{"id":"a","payload":1}` + "\n"
		report = `{"line":1,"id":"","fate":"corrupt","error":"x"}` + "\n"
	)
	for name, tc := range map[string]struct {
		old, stdin, args string
		device, refused  bool
		notes            int
	}{
		"device":           {old: table, device: true, refused: true},
		"empty pipe":       {old: table, refused: true},
		"blank lines":      {old: job, stdin: "\n\n", refused: true},
		"only a header":    {old: table, stdin: "id,name\n", args: "--format csv", refused: true},
		"empty array":      {old: `{"id":"a"}`, stdin: "[]", args: "--format json", refused: true},
		"job":              {old: table, stdin: job},
		"corrupt record":   {old: strings.Repeat(table, 99), stdin: job + "oops\n", args: "--skip-corrupt", notes: 1},
		"named input":      {old: table, args: "-"},
		"report at device": {old: report, device: true},
		"report at pipe":   {old: report},
		"empty file":       {device: true},
	} {
		t.Run(name, func(t *testing.T) {
			var in io.Reader = strings.NewReader(tc.stdin)
			if tc.device {
				null, err := os.Open(os.DevNull)
				require.NoError(t, err)
				defer null.Close()
				in = null
			}
			path := file(t, tc.old)
			args := append([]string{"submit", "--to", "embedded:", "--report", path}, strings.Fields(tc.args)...)

			var errs strings.Builder
			code := run(args, std{in, io.Discard, &errs})
			content, err := os.ReadFile(path)
			require.NoError(t, err)

			if !tc.refused {
				require.Zero(t, code, errs.String())
				require.Equal(t, tc.notes, strings.Count(string(content), "\n"))
				return
			}
			require.Equal(t, tc.old, string(content))
			require.Equal(t, exitFailed, code)
			require.Contains(t, errs.String(), "no input is named")
			require.NotContains(t, errs.String(), "reading jobs from")
		})
	}
}

// After "--report *.csv", the first of two inputs is the flag's value.
func TestReportSparesAFileLikeTheInput(t *testing.T) {
	const (
		table  = "id,name\n1,a\n"
		report = `{"line":1,"id":"","fate":"corrupt","error":"x"}` + "\n"
	)
	for name, tc := range map[string]struct {
		report, old, input string
		refused            bool
	}{
		"same extension":  {"a.csv", table, "b.csv", true},
		"in upper case":   {"A.CSV", table, "b.csv", true},
		"earlier report":  {"a.csv", report, "b.csv", false},
		"empty file":      {"a.csv", "", "b.csv", false},
		"other extension": {"a.txt", table, "b.csv", false},
		"no extension":    {"a", table, "b", false},
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			path := filepath.Join(dir, tc.report)
			input := filepath.Join(dir, tc.input)
			require.NoError(t, os.WriteFile(path, []byte(tc.old), 0o600))
			require.NoError(t, os.WriteFile(input, []byte(table), 0o600))

			var errs strings.Builder
			args := []string{"submit", "--to", "embedded:", "--format", "csv", "--report", path, input}
			code := run(args, std{strings.NewReader(""), io.Discard, &errs})
			content, err := os.ReadFile(path)
			require.NoError(t, err)

			if !tc.refused {
				require.Zero(t, code, errs.String())
				require.Empty(t, content)
				return
			}
			require.Equal(t, tc.old, string(content))
			require.Equal(t, exitFailed, code)
			require.Contains(t, errs.String(), "looks like another input")
		})
	}
}
