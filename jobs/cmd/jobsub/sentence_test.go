package main

import (
	"errors"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/testserver"
	"github.com/fdengine/fullduplex/jobs/cmd/jobsub/internal/submit"
	"github.com/fdengine/fullduplex/jobs/cmd/jobsub/internal/target"
)

var runTime = regexp.MustCompile(` in \d+\.\d s`)

func sentenceOf(errs string) string { return runTime.ReplaceAllString(lastLine(errs), " in T") }

func TestRunEndsWithASentence(t *testing.T) {
	t.Parallel()
	r := newFrameworkRig(t, "celery")
	args := []string{"submit", "--to", r.to, "--resume", filepath.Join(t.TempDir(), "state"), file(t, jsonLines(1202))}
	_, out, _ := jobsub("", append(args, "--dry-run")...)
	call := regexp.MustCompile(`first job: .*\n`).FindString(out)
	require.NotEmpty(t, call)

	_, _, errs := jobsub("", append(args, "--limit", "1")...)
	require.Contains(t, errs, "jobsub: "+call)
	require.Equal(t, `jobsub: queued 1 job in Celery queue "mail" in T; more input remains`, sentenceOf(errs))
	_, _, errs = jobsub("", append(args, "--limit", "1")...)
	require.Contains(t, errs, "first job: ")
	require.NotContains(t, errs, call, "the first call of this run")
	_, _, errs = jobsub("", args...)
	require.NotContains(t, errs, "first job")
	require.Equal(t, `jobsub: queued 1,200 jobs in Celery queue "mail" in T, and 2 in earlier runs; the input is complete`, sentenceOf(errs))

	for _, flag := range []string{"--quiet", "--json"} {
		_, _, errs = jobsub(jsonLines(2), "submit", "--to", r.to, "--limit", "1", flag)
		require.NotRegexp(t, "queued|first job", errs)
	}
	_, _, errs = jobsub(`{"id":1,"payload":1}`+"\n"+`{"id":1,"payload":1}`, "submit", "--to", "embedded:", "--queue", "q")
	require.Equal(t, `jobsub: queued 1 job in embedded jobd queue "q" in T; 1 already submitted; the input is complete`, sentenceOf(errs))
}

func TestRefusedJobsAreInTheSentenceAndTheAccount(t *testing.T) {
	t.Parallel()
	s := testserver.StartRedis(t, testserver.RedisOptions{})
	s.Text("CONFIG", "SET", "maxmemory", "1")
	code, out, errs := jobsub(jsonLines(3)+"oops\n", "submit", "--idempotent=false", "--to", "redis://"+s.Addr()+"?list=l")
	require.Equal(t, exitFailed, code)
	require.Regexp(t, ` corrupt=1 failed=3\n$`, out)
	require.Equal(t, `jobsub: queued 0 jobs in Redis list "l" in T; 3 refused, 1 corrupt; the run failed, and the input is not complete`, sentenceOf(errs))
}

func TestSentenceOfEachEnding(t *testing.T) {
	w := &work{flags: flags{to: []string{"redis://u:secret@a?stream=s", "redis://b?stream=s", "beanstalk://c/t"}}}
	done := submit.Account{Accepted: 5, Answered: 5, Elapsed: 200 * time.Second}
	const queued = `queued 5 jobs in 3 targets (Redis stream "s", beanstalkd tube "t") in 3 min 20 s`
	for want, e := range map[string]runResult{
		queued + "; the run was interrupted, and the input is not complete": {account: done, interrupted: true, left: submit.Remainder{Input: true}},
		queued + "; the run failed":                                         {account: done, began: true, verifyErr: errors.New("down")},
		queued + "; 2 failed or canceled; the run failed":                   {account: done, began: true, ends: target.Ends{Failed: 1, Canceled: 1}},
		"; 1 not sent, 2 in doubt, 3 lost; the run failed, and the input is not complete": {
			account: submit.Account{Accepted: 8, Answered: 5, NotSent: 1, Maybe: 2, Lost: new(int64(3))}, began: true},
	} {
		got := w.sentence(e, w.exitCode(e))
		require.True(t, strings.HasSuffix(got, want), got)
	}
}

func TestSentenceIsAFailureIfTheAccountCannotBeWritten(t *testing.T) {
	t.Parallel()
	var errs strings.Builder
	code := run([]string{"submit", "--to", "embedded:", "--format", "lines"}, std{strings.NewReader("a\n"), fullWriter{}, &errs})
	require.Equal(t, exitFailed, code)
	require.Regexp(t, "queued 1 job .*; the run failed\njobsub: standard output: .*\n$", errs.String())
	require.NotContains(t, errs.String(), "is complete")
}

func TestAccountFollowsTheSentenceInOneFile(t *testing.T) {
	t.Parallel()
	path := namedFile(t, "log", "")
	open := func() *os.File {
		f, err := os.OpenFile(path, os.O_WRONLY|os.O_APPEND, 0)
		require.NoError(t, err)
		t.Cleanup(func() { _ = f.Close() })
		return f
	}
	require.Zero(t, run([]string{"submit", "--to", "embedded:", "--format", "lines"}, std{strings.NewReader("a\n"), open(), open()}))
	log, err := os.ReadFile(path)
	require.NoError(t, err)
	require.Regexp(t, "the input is complete\naccount: .*\n$", string(log))
}

// The reader of a stdout pipe, such as tee, may copy the account to the same destination as stderr.
func TestAccountFollowsTheSentenceInAPipe(t *testing.T) {
	t.Parallel()
	r, w, err := os.Pipe()
	require.NoError(t, err)
	defer r.Close()
	errs := struct{ io.Writer }{w} // hides that stderr is the same file as stdout
	code := run([]string{"submit", "--to", "embedded:", "--format", "lines"}, std{strings.NewReader("a\n"), w, errs})
	require.NoError(t, w.Close())
	require.Zero(t, code)
	log, err := io.ReadAll(r)
	require.NoError(t, err)
	require.Regexp(t, "the input is complete\naccount: .*\n$", string(log))
}
