package main

import (
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/faults/tally"
)

func TestActiveJobArguments(t *testing.T) {
	t.Parallel()
	r := newFrameworkRig(t, "sidekiq")
	to := r.to + "&activejob=true&args="
	for _, c := range []struct{ args, format, input, arguments, call string }{
		{"one", "csv", "id\n7\n", `[{"id":"7","_aj_hash_with_indifferent_access":true}]`, `{"id":"7",`},
		{"one", "ndjson", `{"payload":{"_aj_globalid":"gid://a/U/1"}}`, `[{"_aj_globalid":"gid://a/U/1"}]`, `{"_aj_globalid":"gid://a/U/1"})`},
		{"list", "csv", "_aj_a,b\n7,x\n", `["7","x"]`, `"7", "x")`},
		{"named", "csv", "b,a\n7,x\n", `[{"a":"x","b":"7","_aj_ruby2_keywords":["a","b"]}]`, `a: "x", b: "7")`},
	} {
		r.server.Text("FLUSHALL")
		r.to = to + c.args
		s, errs := r.submit(c.input, "--format", c.format, "--verify")
		require.Zero(t, s.Exit, errs)
		require.Contains(t, r.jobs()[0], `"arguments":`+c.arguments+",")
		_, out, _ := jobsub(c.input, "submit", "--dry-run", "--format", c.format, "--to", r.to)
		require.Contains(t, out, "first job: deliver.new.perform("+c.call)
	}
	r.server.Text("FLUSHALL")
	for _, args := range []string{"one", "named"} {
		r.to = to + args
		s, errs := r.submit("_aj_globalid\ngid://a/U/1\n", "--format", "csv")
		require.Equal(t, exitFailed, s.Exit)
		require.Contains(t, errs, `"_aj_globalid" starts with _aj_`)
	}
	require.Empty(t, r.jobs())
}

func TestAJobsOwnFieldsOverrideTheTargets(t *testing.T) {
	t.Parallel()
	r := newFrameworkRig(t, "rq")
	r.to += "&tries=3&job_timeout=15m"
	s, errs := r.submit(`{"id":"a","payload":1}` + "\n" + `{"id":"b","payload":1,"tries":2,"timeout_ms":5000}`)
	require.Zero(t, s.Exit, errs)
	require.Equal(t, "[2 900]", r.server.Text("HMGET", "rq:job:a", "retries_left", "timeout"))
	require.Equal(t, "[1 5]", r.server.Text("HMGET", "rq:job:b", "retries_left", "timeout"))
}

// Jobs of other priorities count for --max-backlog, but not for --verify.
func TestPrioritizedJobsPauseResumeAndVerify(t *testing.T) {
	t.Parallel()
	for name, count := range map[string][]string{"celery": {"LLEN", "mail\x06\x166"}, "bullmq": {"ZCOUNT", "bull:mail:prioritized", "25769803776", "30064771071"}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := newFrameworkRig(t, name)
			to := r.to
			input, _ := markedJobs(100, noFields)
			for _, priority := range []string{"0", "3", "6", "9"} {
				r.to = to + "&priority=" + priority
				s, errs := r.submit(input, "--verify")
				require.Zero(t, s.Exit, errs)
			}
			r.to = to + "&priority=6"
			flags := []string{"--window", "10", "--resume", filepath.Join(t.TempDir(), "state"), file(t, input)}
			p := start(t, append([]string{"submit", "--to", r.to, "--max-backlog", "415"}, flags...)...)
			awaitPause(t, p, 420)
			require.NoError(t, p.Process.Signal(syscall.SIGKILL))
			p.end(t)
			s, errs := r.submit("", append(flags, "--verify")...)
			require.Zero(t, s.Exit, errs)
			require.Zero(t, *s.Verify)
			require.Equal(t, 200, r.server.Int(count...))

			r.to = to + "&priority=9"
			s, errs = r.submit("", flags...)
			require.Equal(t, exitFailed, s.Exit, "the priority belongs to the state: %s", errs)
		})
	}
}

func TestAnEmptyPausedQueueAsksForItsVersion(t *testing.T) {
	t.Parallel()
	r := newFrameworkRig(t, "bullmq")
	r.server.Text("HSET", "bull:mail:meta", "paused", "1")
	n := tally.Count(40, 300)
	input, _ := markedJobs(n, noFields)
	flags := []string{"--resume", filepath.Join(t.TempDir(), "state"), file(t, input)}
	s, errs := r.submit("", flags...)
	require.Zero(t, s.Exit, errs)
	require.Equal(t, 1, strings.Count(errs, "bullmq_version=6"), errs)
	require.Equal(t, n, r.server.Int("LLEN", "bull:mail:paused"))

	_, errs = r.submit(oneJob)
	require.Contains(t, errs, "bullmq_version=6", "a guess is no evidence")

	to := r.to
	r.to = to + "&bullmq_version=6"
	s, errs = r.submit(input, "--verify")
	require.Zero(t, s.Exit, errs)
	require.Equal(t, n, r.server.Int("LLEN", "bull:mail:wait"))

	// Version 5 would rename its list over the jobs in "wait".
	for id, options := range map[string]string{"1": `{}`, "own": `{"jobId":"own"}`} {
		r.server.Text("DEL", "bull:mail:paused", "bull:mail:wait")
		r.server.Text("HSET", "bull:mail:"+id, "opts", options)
		r.server.Text("LPUSH", "bull:mail:paused", id)
		_, errs = r.submit(input)
		require.Contains(t, errs, "despite bullmq_version=6")
		require.Equal(t, n+1, r.server.Int("LLEN", "bull:mail:paused"))
	}

	for version, list := range map[string]string{"5": "paused", "6": "wait"} {
		r.to = to + "&bullmq_version=" + version
		s, errs = r.submit("", flags...)
		require.EqualValues(t, n, s.Earlier, "the version is no part of the target's name: %s", errs)
		r.server.Text("DEL", "bull:mail:paused", "bull:mail:wait")
		_, errs = r.submit(input)
		require.NotContains(t, errs, "paused")
		require.Equal(t, n, r.server.Int("LLEN", "bull:mail:"+list))
	}
}

func TestRQPrefixReplacesRQInEveryKey(t *testing.T) {
	t.Parallel()
	r := newFrameworkRig(t, "rq")
	r.frameworkQueue = frameworkQueue{"app:queue:mail", "app:scheduled:mail", "app:job:", "data"}
	r.server.Text("SADD", "app:workers", "app:worker:w")
	r.server.Text("SADD", "app:workers:mail", "app:worker:w")
	r.server.Text("HSET", "app:worker:w", "queues", "mail")
	input, marks := markedJobs(3, func(line int) string { return []string{dueLater, `,"id":"a"`, ""}[line%3] })
	flags := []string{"--resume", filepath.Join(t.TempDir(), "state"), file(t, input)}

	load(t, r.to+"&prefix=app", append(flags, "--limit", "1")...)
	code, errs := start(t, append([]string{"submit", "--to", r.to}, flags...)...).end(t)
	require.Equal(t, exitFailed, code, "a resume must keep the prefix: %s", errs)
	load(t, r.to+"&prefix=app", append(flags, "--verify")...)

	require.Equal(t, marks, r.marks())
	require.Equal(t, "[app:queue:mail]", r.server.Text("SMEMBERS", "app:queues"))
	require.Equal(t, r.server.Int("DBSIZE"), r.server.Int("EVAL", "return #redis.call('KEYS', 'app:*')", "0"))
}
