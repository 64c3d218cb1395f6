package main

import (
	"bytes"
	"context"
	"io"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/relay"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
	"github.com/fdengine/fullduplex/jobs/cmd/jobsub/internal/state"
	"github.com/fdengine/fullduplex/jobs/server"
)

// losingOneReply returns the address of a relay to addr. The relay forwards the first request that
// contains "<cut>", and then cuts the connection instead of delivering the reply.
func losingOneReply(t *testing.T, addr string) string {
	var sent, cut atomic.Bool
	return relay.Start(t, addr, relay.Options{OnLink: func(l *relay.Link) {
		var carried atomic.Bool
		l.SetFilter(relay.Requests, func(_ context.Context, data []byte) []byte {
			if bytes.Contains(data, []byte("<cut>")) && !sent.Swap(true) {
				carried.Store(true)
			}
			return data
		})
		l.SetFilter(relay.Replies, func(_ context.Context, data []byte) []byte {
			if !carried.Load() {
				return data
			}
			if !cut.Swap(true) {
				l.Cut()
			}
			return nil
		})
	}}).Addr()
}

func TestResentJobsCountAsQueuedUnlessOneWasKnownAtOnce(t *testing.T) {
	t.Parallel()
	const first, resent = `{"id":"a","payload":1}` + "\n", `{"id":"b","payload":"<cut>"}` + "\n"
	for _, kind := range []string{"redis --idempotent=false", "jobd", "jobd --replace"} {
		for input, want := range map[string]string{
			first + resent:         `queued 2 jobs .* in T; the input is complete$`,
			first + first + resent: `queued 1 job .* in T; 2 already submitted; the input is complete$`,
		} {
			words := strings.Fields(kind)
			var addr string
			if words[0] == "redis" {
				addr = testserver.StartRedis(t, testserver.RedisOptions{}).Addr()
			} else {
				url, _ := startJobdNode(t, server.Options{})
				addr = strings.TrimPrefix(url, "jobd://")
			}
			args := []string{"submit", "--window", "1", "--verify", "--to", words[0] + "://" + losingOneReply(t, addr)}
			code, out, errs := jobsub(input, append(args, words[1:]...)...)
			require.Zero(t, code, errs)
			require.Regexp(t, `lost=0 duplicated=0 .* known=[12]\n`, out, kind)
			require.Regexp(t, want, sentenceOf(errs), kind)
		}
	}
}

func TestSentenceNamesJobsThatWereGivenUp(t *testing.T) {
	t.Parallel()
	s := testserver.StartRedis(t, testserver.RedisOptions{})
	for flag, want := range map[string]string{
		"--strict": ", and 6 in earlier runs; all input was read, but 4 given up by --maybe skip may be missing",
		"--verify": "; the input is complete",
	} {
		path := namedFile(t, "state", "")
		args := []string{"submit", "--to", "redis://" + s.Addr() + "?list=l", "--resume", path, tenLines(t)}
		code, _, errs := jobsub("", args...)
		require.Zero(t, code, errs)
		simulateKillAfter(t, path, 6)
		code, _, errs = jobsub("", append(args, "--maybe", "skip", flag)...)
		require.Zero(t, code, errs)
		require.True(t, strings.HasSuffix(sentenceOf(errs), want), errs)
	}
}

func TestSentenceNamesSignsOfMissingJobs(t *testing.T) {
	t.Parallel()
	s := testserver.StartRedis(t, testserver.RedisOptions{})
	sentenceAfter := func(fault func()) string {
		s.Text("FLUSHALL")
		w := &stepWriter{steps: []func(){func() { awaitJobs(t, 1, s); fault() }}}
		args := []string{"submit", "--idempotent", "--skip-corrupt", "--to", "redis://" + s.Addr(), file(t, script("i|i"))}
		require.Equal(t, exitFailed, run(args, std{strings.NewReader(""), io.Discard, w}), w.text.String())
		return sentenceOf(w.text.String())
	}
	const vanished = "; jobs may be missing because a key that tracked them vanished"
	require.Regexp(t, vanished+"; the run failed, and the input is not complete$", sentenceAfter(func() { s.Text("FLUSHALL") }))
}

func TestSentenceNamesJobsThatWillNotRun(t *testing.T) {
	t.Parallel()
	to, c := startJobdNode(t, server.Options{})
	const job = `{"id":"a","payload":1}`
	jobsub(job, "submit", "--to", to)
	require.NoError(t, c.Cancel(t.Context(), "a"))
	code, _, errs := jobsub(job, "submit", "--to", to)
	require.Zero(t, code)
	require.Regexp(t, "; 1 already submitted; all input was read, but some ids belong to failed or canceled jobs that will not run$", sentenceOf(errs))
}

// beanstalkd buries a job only if it cannot grow a heap, so a relay rewrites its reply.
func TestSentenceNamesBuriedJobs(t *testing.T) {
	t.Parallel()
	link := relay.Start(t, testserver.StartBeanstalkd(t).Addr(), relay.Options{OnLink: func(l *relay.Link) {
		l.SetFilter(relay.Replies, func(_ context.Context, data []byte) []byte {
			return bytes.ReplaceAll(data, []byte("INSERTED"), []byte("BURIED"))
		})
	}})
	code, _, errs := jobsub(jsonLines(1), "submit", "--to", "beanstalk://"+link.Addr()+"/t")
	require.Zero(t, code, errs)
	require.Regexp(t, "; all input was read, but some jobs are buried until you kick them$", sentenceOf(errs))
}

func TestSentenceNamesAKeyThatVanishedBeforeTheRun(t *testing.T) {
	t.Parallel()
	s := testserver.StartRedis(t, testserver.RedisOptions{})
	args, _ := stopInOutage(t, s, "", "ini|i")
	path := args[slices.Index(args, "--resume")+1]
	past, err := state.Load(path)
	require.NoError(t, err)
	s.Text("EVAL", "return redis.call('DEL', unpack(redis.call('KEYS', 'jobs:producer:*')))", "0")
	backdate(t, path, past.Origin.Targets[0].Name)
	args = append(args, "--idempotent", "--skip-corrupt")

	const doubt = "jobs may be missing because a key that tracked them vanished$"
	s.Text("RENAME", "jobs", "aside")
	s.Text("SET", "jobs", "of another type")
	code, _, errs := jobsub("", append([]string{"submit"}, args...)...)
	require.Equal(t, exitFailed, code, errs)
	require.Regexp(t, "before it began; .*"+doubt, lastLine(errs))
	s.Text("RENAME", "aside", "jobs")
	code, _, errs = jobsub("", append([]string{"submit"}, args...)...)
	require.Zero(t, code, errs)
	require.Regexp(t, "all input was read, but "+doubt, sentenceOf(errs))
}
