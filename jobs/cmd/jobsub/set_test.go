package main

import (
	"context"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/queueset"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
	"github.com/fdengine/fullduplex/redis"
)

// The tests of eachFramework cover what a set of queues shares with the frameworks. These have its worker.

// unannounced is less than the minute after which a worker finds jobs of which nobody has told it.
const unannounced = 30 * time.Second

// setJob is a job as a handler has got it.
type setJob struct{ queue, id, task, payload string }

// setWorker is a running worker of the set "hooks". It runs one job at a time.
type setWorker struct {
	t    *testing.T
	stop func()

	mu   sync.Mutex
	jobs []setJob
}

// startSetWorker returns once the worker has looked for queues. s has the set's own keys.
func startSetWorker(t *testing.T, s *testserver.Redis) *setWorker {
	c, err := redis.Open(t.Context(), redis.Options{Addr: s.Addr()})
	require.NoError(t, err)
	w := &setWorker{t: t}
	worker := redis.QueueWorker{Client: c, Set: "hooks", Parallel: 1, Handle: func(_ context.Context, j *redis.Job) error {
		w.mu.Lock()
		defer w.mu.Unlock()
		w.jobs = append(w.jobs, setJob{j.Queue, j.ID, j.Task(), string(j.Payload())})
		return nil
	}}

	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() { assert.NoError(t, worker.Run(ctx)) })
	w.stop = func() { cancel(); running.Wait(); _ = c.Close(); <-c.Done() }
	t.Cleanup(w.stop)

	nextScan := fmt.Sprint(2e15 + time.Now().Add(time.Minute).UnixMilli()) // the score of a completed scan is above this
	scanned := func() bool { return s.Int("ZCOUNT", "hooks:{hooks}:queues", nextScan, "+inf") == 1 }
	require.Eventually(t, scanned, testWait, testPoll)
	return w
}

func (w *setWorker) ran() []setJob {
	w.mu.Lock()
	defer w.mu.Unlock()
	return slices.Clone(w.jobs)
}

// await returns all jobs once there are at least n. It limits the wait for each next job, so a slow machine passes.
func (w *setWorker) await(n int) []setJob {
	w.t.Helper()
	for had := len(w.ran()); had < n; had = len(w.ran()) {
		require.Eventually(w.t, func() bool { return len(w.ran()) > had }, unannounced, testPoll, "stalled at %d of %d jobs", had, n)
	}
	return w.ran()
}

// load runs submit, which must succeed without a warning, and returns its standard error.
func load(t *testing.T, to string, args ...string) string {
	t.Helper()
	code, _, errs := jobsub("", append([]string{"submit", "--to", to}, args...)...)
	require.Zero(t, code, errs)
	require.NotContains(t, errs, "warning")
	return errs
}

// Each load finds the worker idle, and exits at once.
func TestAWorkerOfASetGetsEachKindOfInput(t *testing.T) {
	t.Parallel()
	s := testserver.StartRedis(t, testserver.RedisOptions{})
	w := startSetWorker(t, s)
	for i, c := range []struct {
		query, flags, input string
		want                setJob // without an id, any will do
	}{
		{"", "", `{"id":7,"payload":{"a": [1.0]}}`, setJob{"default", "7", "", `{"a": [1.0]}`}},
		{"", "--format lines", "\xff é\n", setJob{"default", "", "", "\xff é"}},
		{"&queue=a+b&task=t", "", `{"queue":"a b","id":"x:y","payload":"é"}`, setJob{"a b", "x:y", "t", `"é"`}},
		{"&queue=acme", "--format csv --id-column id --queue acme", "id,n\nk,007\n", setJob{"acme", "k", "", `{"id":"k","n":"007"}`}},
		{"&queue=acme", `--format csv --payload ["${n:int}"]`, "id,n\nk,007\n", setJob{"acme", "", "", `[7]`}},
	} {
		errs := load(t, "redis://"+s.Addr()+"?set=hooks"+c.query, append(strings.Fields(c.flags), file(t, c.input))...)
		require.Contains(t, errs, fmt.Sprintf(`queued 1 job in queue %q of the set "hooks"`, c.want.queue))

		got := w.await(i + 1)[i]
		require.NotEmpty(t, got.id)
		if c.want.id == "" {
			got.id = ""
		}
		require.Equal(t, c.want, got)
	}
}

func TestAWorkerOfASetOnAClusterGetsALoad(t *testing.T) {
	t.Parallel()
	nodes := testserver.StartCluster(t)
	w := startSetWorker(t, nodes.Master(nodes.Nodes[0].Int("CLUSTER", "KEYSLOT", "hooks")))
	for i, queue := range []string{"a", "b", "c"} { // one on each master
		load(t, "redis://"+nodes.Master(0).Addr()+"?set=hooks&remember=1h&queue="+queue, file(t, `{"id":"j","payload":1}`))
		require.Equal(t, setJob{queue, "j", "", "1"}, w.await(i + 1)[i])
	}
}

func TestASetRunsALoadedJobWhenItIsDue(t *testing.T) {
	t.Parallel()
	s := testserver.StartRedis(t, testserver.RedisOptions{})
	w := startSetWorker(t, s)
	due := time.Now().Add(2 * time.Second)
	input := fmt.Sprintf(`{"payload":1%s}`+"\n"+`{"id":"soon","payload":2,"due":%q}`, dueLater, due.Format(time.RFC3339Nano))
	code, _, errs := jobsub(input, "submit", "--to", "redis://"+s.Addr()+"?set=hooks")
	require.Zero(t, code, errs)

	require.Equal(t, []setJob{{"default", "soon", "", "2"}}, w.await(1))
	require.False(t, time.Now().Before(due))
}

// A queue keeps its scheduled jobs among the waiting ones.
func TestScheduledJobsOfASetDoNotHoldALoadUp(t *testing.T) {
	t.Parallel()
	r := newFrameworkRig(t, "set")
	w := startSetWorker(t, r.server)
	input, _ := markedJobs(100, func(line int) string { return map[bool]string{true: dueLater}[line <= 60] })
	p := start(t, "submit", "--to", r.to, "--max-backlog", "10", "--window", "10", file(t, input))

	w.await(40)
	code, errs := p.end(t)
	require.Zero(t, code, errs)
}

// The queue's length says nothing about where a load begins, because a job can end before an older one.
func TestVerifyReadsASetFromWhereTheLoadBegan(t *testing.T) {
	t.Parallel()
	r := newFrameworkRig(t, "set")
	const job = `{"payload":1` + dueLater + "}\n"
	s, errs := r.submit(job + `{"id":"trial","payload":1}` + "\n")
	require.Zero(t, s.Exit, errs)
	flags := []string{"--resume", filepath.Join(t.TempDir(), "state"), file(t, job+job)}
	code, _, errs := jobsub("", append([]string{"submit", "--to", r.to, "--limit", "1"}, flags...)...)
	require.Zero(t, code, errs)
	require.Contains(t, errs, `first job: job.Task() = "deliver", job.Payload() = 1, due 2070`)

	w := startSetWorker(t, r.server)
	w.await(1)
	w.stop()
	s, errs = r.submit("", append(flags, "--verify")...)
	require.Zero(t, s.Exit, errs)
	require.Zero(t, *s.Verify)
	require.Len(t, r.jobs(), 3)
}

// The worker deletes each job, and its id, so only the lane can tell what a killed run has added.
func TestKilledRunsFeedAWorkerOfASetExactlyOnce(t *testing.T) {
	t.Parallel()
	r := newFrameworkRig(t, "set")
	w := startSetWorker(t, r.server)
	input, marks := markedJobs(1500, func(line int) string { return []string{"", fmt.Sprintf(`,"id":%d`, line)}[line%2] })
	flags := []string{"--window", "50", "--resume", filepath.Join(t.TempDir(), "state"), file(t, input)}
	for kill := range 3 {
		p := start(t, append([]string{"submit", "--quiet", "--to", r.to, "--max-backlog", "50"}, flags...)...)
		signalAndWait(t, p, syscall.SIGKILL, func() int { return len(w.ran()) }, 300*(kill+1))
	}
	load(t, r.to, flags...)

	w.await(len(marks))
	require.Eventually(t, func() bool { return r.server.Int(r.length()...) == 0 }, testWait, testPoll)
	var ran []string
	for _, job := range w.ran() {
		ran = append(ran, rowMark(job.payload))
	}
	require.Equal(t, marks, ran)
}

// A run can be killed between its last jobs and their announcement, and leave nothing to send.
func TestAResumeAnnouncesTheJobsOfAKilledRun(t *testing.T) {
	t.Parallel()
	r := newFrameworkRig(t, "set")
	startSetWorker(t, r.server).stop() // the next one need not scan
	flags := []string{"--resume", filepath.Join(t.TempDir(), "state"), file(t, oneJob+"\n")}
	load(t, r.to, flags...)
	r.server.Text("ZADD", "hooks:{hooks}:queues", fmt.Sprint(time.Now().Add(time.Minute).UnixMilli()), "mail")

	w := startSetWorker(t, r.server)
	load(t, r.to, flags...)
	w.await(1)
}

func TestAResumeKeepsTheSetAndItsQueue(t *testing.T) {
	t.Parallel()
	s := testserver.StartRedis(t, testserver.RedisOptions{})
	flags := []string{"--limit", "1", "--resume", filepath.Join(t.TempDir(), "state"), file(t, script("nnn"))}
	for i, query := range []string{"set=hooks", "set=hooks&queue=default", "set=hooks&queue=a", "set=other", "set=hooks&task=t"} {
		code, _, errs := jobsub("", append([]string{"submit", "--to", "redis://" + s.Addr() + "?" + query}, flags...)...)
		require.Equal(t, i < 2, code == 0, "%s: %s", query, errs)
	}
	require.Equal(t, 2, s.Int("XLEN", "hooks:{default}"))
}

func TestAStreamGetsAWarningOnlyIfASetServesIt(t *testing.T) {
	t.Parallel()
	s := testserver.StartRedis(t, testserver.RedisOptions{})
	s.Text("ZADD", queueset.Set("app:hooks").Names(), "1", "other") // as a worker does when it starts
	for query, warns := range map[string]bool{
		"stream=app:hooks:{a}": true, "set=app:hooks&queue=b": false, "list=app:hooks:{c}": false,
		"stream=jobs:{eu}": false, "stream={a}": false, "stream=app:hooks:{a}:log": false,
	} {
		code, _, errs := jobsub(oneJob, "submit", "--to", "redis://"+s.Addr()+"?"+query)
		require.Zero(t, code, errs)
		require.Equal(t, warns, strings.Contains(errs, "warning"), "%s: %s", query, errs)
		require.Equal(t, warns, strings.Contains(errs, "use set=app%3Ahooks&queue=a "), "%s: %s", query, errs)
	}
}

func TestALoadNeedsOnlyTheKeysOfItsSet(t *testing.T) {
	t.Parallel()
	r := newFrameworkRig(t, "set")
	r.to = strings.Replace(r.to, "://", "://app:secret@", 1)
	r.server.Text("ACL", "SETUSER", "app", "on", ">secret", "~hooks:{mail}*", "+@all", "-@dangerous")
	s, errs := r.submit(oneJob)
	require.Equal(t, exitFailed, s.Exit)
	require.Contains(t, errs, "docs/queues/SETS.md")
	require.Empty(t, r.jobs())

	r.server.Text("ACL", "SETUSER", "app", "~hooks:*")
	s, errs = r.submit(oneJob, "--verify", "--max-backlog", "1")
	require.Zero(t, s.Exit, errs)
}
