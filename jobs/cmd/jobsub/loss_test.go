package main

import (
	"bytes"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/testserver"
	"github.com/fdengine/fullduplex/jobs/cmd/jobsub/internal/submit"
)

// pause is a corrupt input line that tests use to pause a run: jobsub submits no further job until
// it has written the line's error message.
const pause = "pause\n"

// stepWriter stands in for standard error. Whenever jobsub reports a pause line as corrupt, it
// calls the next function in its steps field.
type stepWriter struct {
	text  strings.Builder
	steps []func()
}

func (w *stepWriter) Write(p []byte) (int, error) {
	if len(w.steps) > 0 && bytes.Contains(p, []byte("not valid JSON")) {
		w.steps[0]()
		w.steps = w.steps[1:]
	}
	return w.text.Write(p)
}

// stepped runs jobsub submit --json. At each pause line in the input, it calls the next function in
// the steps argument.
func stepped(t *testing.T, args []string, steps ...func()) (s summary, errs string) {
	t.Helper()
	s, errs, left := runSteps(t, args, steps)
	require.Zero(t, left, errs)
	return s, errs
}

// runSteps is like stepped, but returns how many steps the run did not reach.
func runSteps(t *testing.T, args []string, steps []func()) (s summary, errs string, left int) {
	t.Helper()
	var out bytes.Buffer
	w := &stepWriter{steps: steps}
	run(append([]string{"submit", "--json", "--quiet", "--skip-corrupt"}, args...), std{strings.NewReader(""), &out, w})
	require.NoError(t, json.Unmarshal(out.Bytes(), &s), w.text.String())
	return s, w.text.String(), len(w.steps)
}

// snapshot returns a function that resets s to its present data, like a failover to a stale replica.
// Both steps are scripts, because a part of a batch may still be on its way. If it ran between two
// keys, the lane would count jobs that the queue lacks, which cannot happen on a replica.
func snapshot(t *testing.T, s *testserver.Redis) (restore func()) {
	dumps, err := s.Do("EVAL", `local all = {}
for i, key in ipairs(redis.call('KEYS', '*')) do all[2*i - 1], all[2*i] = key, redis.call('DUMP', key) end
return all`, "0")
	require.NoError(t, err)
	command := []string{"EVAL", `redis.call('FLUSHALL')
for i = 1, #ARGV, 2 do redis.call('RESTORE', ARGV[i], 0, ARGV[i + 1]) end
return 0`, "0"}
	for _, word := range dumps.([]any) {
		command = append(command, word.(string))
	}
	return func() { s.Int(command...) }
}

// jobCount returns the total length of the list or stream "jobs" on the servers.
func jobCount(servers ...*testserver.Redis) (n int) {
	for _, s := range servers {
		switch s.Text("TYPE", "jobs") {
		case "list":
			n += s.Int("LLEN", "jobs")
		case "stream":
			n += s.Int("XLEN", "jobs")
		}
	}
	return n
}

func awaitJobs(t *testing.T, n int, servers ...*testserver.Redis) {
	require.Eventually(t, func() bool { return jobCount(servers...) == n }, testWait, testPoll)
}

// script returns an input with a line for each letter: n is a job without an id, i a job with one,
// and | a pause. A job's payload is its line number.
func script(letters string) string {
	var b strings.Builder
	for i, letter := range letters {
		switch letter {
		case 'n':
			fmt.Fprintf(&b, "{\"payload\":%d}\n", i+1)
		case 'i':
			fmt.Fprintf(&b, "{\"id\":\"job-%d\",\"payload\":%[1]d}\n", i+1)
		default:
			b.WriteString(pause)
		}
	}
	return b.String()
}

func lostLines(t *testing.T, report string) (lines []int64) {
	text, err := os.ReadFile(report)
	require.NoError(t, err)
	for line := range bytes.Lines(text) {
		var note submit.Note
		require.NoError(t, json.Unmarshal(line, &note))
		if note.Fate == "lost" {
			lines = append(lines, note.Line)
		}
	}
	return lines
}

// When a batch reveals that the server lost acknowledged jobs, the run fails and sends no further
// job. No resumed run succeeds while a job is missing.
func TestProvenLossFailsTheRunAndIsResumed(t *testing.T) {
	t.Parallel()
	server := testserver.StartRedis(t, testserver.RedisOptions{})
	for name, tc := range map[string]struct {
		kind  string
		input string // argument of the script function: kept jobs | lost jobs | batch that reveals the loss | later jobs
		lines string // lost lines, as the error message shows them
		lost  []int64
		maybe int64 // expected number of in-doubt jobs in the resumed run
	}{
		"list":                {"list", "nnn|nnn|n|nn", "5-7", []int64{5, 6, 7}, 3},
		"stream":              {"stream", "nnn|nnn|n|nn", "5-7", []int64{5, 6, 7}, 3},
		"last batch":          {"list", "nnn|nnn|n|", "5-7", []int64{5, 6, 7}, 3},
		"ids":                 {"list", "iii|iii|i|ii", "5-7", []int64{5, 6, 7}, 0},
		"ids, last batch":     {"stream", "iii|iii|i|", "5-7", []int64{5, 6, 7}, 0},
		"ids stop too":        {"list", "inn|nnn|n|in", "5-7", []int64{5, 6, 7}, 3},
		"ids stop the others": {"list", "nii|nin|i|ni", "5-7", []int64{5, 6, 7}, 2},
	} {
		t.Run(name, func(t *testing.T) {
			server.Text("FLUSHALL")
			report, jobs := filepath.Join(t.TempDir(), "report"), len(tc.input)-3
			args := []string{"--to", "redis://" + server.Addr() + "?" + tc.kind + "=jobs", "--report", report,
				"--resume", filepath.Join(t.TempDir(), "state"), file(t, script(tc.input))}
			var failover func()
			s, errs := stepped(t, args,
				func() { awaitJobs(t, 3, server); failover = snapshot(t, server) },
				func() { awaitJobs(t, 6, server); failover() },
				func() { awaitJobs(t, 4, server) })
			require.Equal(t, exitFailed, s.Exit, errs)
			require.Equal(t, 4, jobCount(server))
			require.Equal(t, tc.lost, lostLines(t, report))
			require.Equal(t, tc.lost[0], s.Open)
			require.Contains(t, errs, fmt.Sprintf("maybe=0 lost=%d duplicated=? ", len(tc.lost)))
			require.Contains(t, s.Error, "lines "+tc.lines)
			require.Contains(t, errs, "--maybe resend")
			require.NotContains(t, errs, "exactly once")
			require.Empty(t, s.Targets[0].Warning)

			s, errs = stepped(t, args)
			require.Equal(t, tc.maybe, s.Maybe, errs)
			require.Equal(t, jobs-int(tc.maybe), jobCount(server))
			if tc.maybe > 0 {
				require.Equal(t, exitFailed, s.Exit)
				require.Contains(t, errs, "lost")
			}

			s, errs = stepped(t, append(args, "--maybe", "resend", "--verify"))
			require.Zero(t, s.Exit, errs)
			require.Equal(t, tc.maybe, s.Accepted)
			require.Contains(t, errs, "lost=0 duplicated=0 ")
			require.Equal(t, jobs, jobCount(server))
		})
	}
}

// A job that is reported as lost may have survived. Its copy may also be another load's, so the user decides.
func TestAReportedJobThatSurvivedStaysInDoubt(t *testing.T) {
	t.Parallel()
	server := testserver.StartRedis(t, testserver.RedisOptions{})
	args := []string{"--to", "redis://" + server.Addr() + "?stream=jobs",
		"--resume", filepath.Join(t.TempDir(), "state"), file(t, script("iin|iii|i|"))}
	var failover func()
	s, errs := stepped(t, args,
		func() { awaitJobs(t, 3, server); failover = snapshot(t, server) },
		func() { awaitJobs(t, 6, server); failover() },
		func() { awaitJobs(t, 4, server) })
	require.Equal(t, exitFailed, s.Exit, errs)
	require.Contains(t, s.Error, "lines 3, 5-7")

	s, errs = stepped(t, args)
	require.Equal(t, exitFailed, s.Exit, errs)
	require.EqualValues(t, 1, s.Maybe, errs)
	require.Contains(t, errs, "the target has equal jobs")

	s, errs = stepped(t, append(args, "--maybe", "skip", "--verify"))
	require.Zero(t, s.Exit, errs)
	require.Contains(t, errs, "lost=0 duplicated=0 ")
	require.Equal(t, 7, jobCount(server))
}

// Jobs cannot be looked up in a list without body=job, so resending also duplicates in-doubt jobs
// that survived the loss.
func TestLossAdviceWarnsOfDuplicates(t *testing.T) {
	t.Parallel()
	server := testserver.StartRedis(t, testserver.RedisOptions{})
	args := []string{"--to", "redis://" + server.Addr() + "?list=jobs",
		"--resume", filepath.Join(t.TempDir(), "state"), file(t, script("inn|iii|i"))}
	var failover func()
	_, advice := stepped(t, args,
		func() { awaitJobs(t, 3, server); failover = snapshot(t, server) },
		func() { awaitJobs(t, 6, server); failover() })

	s, errs := stepped(t, append(args, "--maybe", "resend"))
	require.Zero(t, s.Exit, errs)
	require.Equal(t, 7+2, jobCount(server), "lines 2 and 3 are stored twice")
	require.Contains(t, advice, "risk of duplicates")
}

func TestLossOnOneTargetDoesNotAffectAnother(t *testing.T) {
	t.Parallel()
	a, b := testserver.StartRedis(t, testserver.RedisOptions{}), testserver.StartRedis(t, testserver.RedisOptions{})
	part := strings.Repeat("n", 50)
	args := []string{"--to", "redis://" + a.Addr() + "?list=jobs", "--to", "redis://" + b.Addr() + "?list=jobs",
		"--resume", filepath.Join(t.TempDir(), "state"), file(t, script(part+"|"+part+"|"+part))}
	var failover func()
	s, errs := stepped(t, args,
		func() { awaitJobs(t, 50, a, b); failover = snapshot(t, a) },
		func() { awaitJobs(t, 100, a, b); failover() })
	require.Equal(t, exitFailed, s.Exit, errs)
	require.Equal(t, s.Answered-int64(jobCount(a, b)), *s.Lost)
	require.Contains(t, errs, a.Addr()+"/0?list=jobs: the server has lost")

	s, errs = stepped(t, append(args, "--maybe", "resend", "--verify"))
	require.Zero(t, s.Exit, errs)
	require.Equal(t, 150, jobCount(a, b))
}

// Each of several targets is checked for a loss, both at the end of a run and before the next one.
func TestLossOnAnyTargetFailsTheRun(t *testing.T) {
	t.Parallel()
	a, b := testserver.StartRedis(t, testserver.RedisOptions{}), testserver.StartRedis(t, testserver.RedisOptions{})
	part := strings.Repeat("n", 50)
	in := file(t, script(part+"|"+part+"|"))
	for _, failing := range []*testserver.Redis{a, b} {
		for _, duringRun := range []bool{true, false} {
			a.Text("FLUSHALL")
			b.Text("FLUSHALL")
			args := []string{"--to", "redis://" + a.Addr(), "--to", "redis://" + b.Addr(), "--resume", filepath.Join(t.TempDir(), "state"), in}

			var failover func()
			s, errs := stepped(t, args,
				func() { awaitJobs(t, 50, a, b); failover = snapshot(t, failing) },
				func() {
					awaitJobs(t, 100, a, b)
					if duringRun {
						failover()
					}
				})
			if !duringRun {
				require.Zero(t, s.Exit, errs)
				failover()
				s, errs = stepped(t, args)
			}

			require.Equal(t, exitFailed, s.Exit, errs)
			require.Contains(t, s.Error, failing.Addr()+"/0?stream=jobs: the server has lost")
			require.Equal(t, new(int64(100-jobCount(a, b))), s.Lost, errs)
		}
	}
}

func TestLossWithoutResumeRestartsAtTheFirstLostLine(t *testing.T) {
	t.Parallel()
	server := testserver.StartRedis(t, testserver.RedisOptions{})
	var failover func()
	s, errs := stepped(t, []string{"--to", "redis://" + server.Addr(), "--verify", file(t, script("nnn|nnn|n"))},
		func() { awaitJobs(t, 3, server); failover = snapshot(t, server) },
		func() { awaitJobs(t, 6, server); failover() })
	require.Equal(t, exitFailed, s.Exit)
	require.Contains(t, errs, "--from-line 5 ")
	require.Contains(t, errs, "lost=3 duplicated=0 ")
}

// A failover loses the acknowledged jobs of lines 5 to 8. The batch that reveals the loss (line 10)
// is not confirmed by a replica, so its job counts as possibly stored. The report must list exactly
// lines 5 to 8 as lost.
func TestLossProvedByAnUnconfirmedBatch(t *testing.T) {
	t.Parallel()
	primary, replica := testserver.StartReplicated(t)
	primary.Text("ACL", "SETUSER", "u", "on", ">pw", "~*", "+@all")
	report := filepath.Join(t.TempDir(), "report")
	var failover func()
	// The job with an id is sent only after the others are acknowledged.
	args := []string{"--replicas", "1", "--report", report, "--to", "redis://u:pw@" + primary.Addr(), file(t, script("nnn|nnni|n"))}
	s, errs := stepped(t, args,
		func() { awaitJobs(t, 3, primary); failover = snapshot(t, primary) },
		func() {
			awaitJobs(t, 7, replica)
			require.Eventually(t, func() bool { return !waitsForReplicas(primary) }, testWait, testPoll)
			failover()
			primary.Text("ACL", "SETUSER", "u", "-wait")
		})
	require.Equal(t, exitFailed, s.Exit, errs)
	require.EqualValues(t, 1, s.Maybe, errs)
	require.Equal(t, []int64{5, 6, 7, 8}, lostLines(t, report), errs)
}
