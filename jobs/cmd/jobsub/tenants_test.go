package main

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/cluster"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
	"github.com/fdengine/fullduplex/redis"
)

// These tests load a file of many tenants into the set "hooks".

// tenantRig is one server or a cluster, and the target for the whole set.
type tenantRig struct {
	t       testing.TB
	to      string
	masters []*testserver.Redis
	bySlot  func(slot int) *testserver.Redis
}

func newTenantRig(t testing.TB) *tenantRig {
	s := testserver.StartRedis(t, testserver.RedisOptions{})
	return &tenantRig{t, "redis://" + s.Addr() + "?set=hooks", []*testserver.Redis{s}, func(int) *testserver.Redis { return s }}
}

func newClusterTenantRig(t testing.TB) *tenantRig {
	nodes := testserver.StartCluster(t)
	r := &tenantRig{t: t, to: "redis://" + nodes.Master(0).Addr() + "?set=hooks"}
	r.masters = []*testserver.Redis{nodes.Master(0), nodes.Master(8000), nodes.Master(16000)}

	var owners [16384]*testserver.Redis
	ranges, err := r.masters[0].Do("CLUSTER", "SLOTS")
	require.NoError(t, err)
	for _, x := range ranges.([]any) {
		first, last := x.([]any)[0].(int64), x.([]any)[1].(int64)
		for slot, master := first, nodes.Master(int(first)); slot <= last; slot++ {
			owners[slot] = master
		}
	}
	r.bySlot = func(slot int) *testserver.Redis { return owners[slot] }
	return r
}

func onServerAndCluster(t *testing.T, test func(t *testing.T, r *tenantRig)) {
	t.Run("server", func(t *testing.T) { test(t, newTenantRig(t)) })
	t.Run("cluster", func(t *testing.T) { test(t, newClusterTenantRig(t)) })
}

func tenantName(i int) string { return "tenant " + strconv.Itoa(i) }

func tenantKey(i int) string { return "hooks:{" + tenantName(i) + "}" }

// tenantLines returns job objects whose payloads are their lines, for each tenant in turn.
func tenantLines(jobs, tenants int) string {
	var b strings.Builder
	for line := 1; line <= jobs; line++ {
		fmt.Fprintf(&b, `{"queue":%q,"payload":%d}`+"\n", tenantName((line-1)%tenants), line)
	}
	return b.String()
}

// holder returns the server that has the keys with that hash tag.
func (r *tenantRig) holder(tag string) *testserver.Redis {
	return r.bySlot(int(cluster.Slot([]byte(tag))))
}

func (r *tenantRig) submit(input string, flags ...string) (s summary, errs string) {
	_, out, errs := jobsub(input, append([]string{"submit", "--json", "--to", r.to}, flags...)...)
	require.NoError(r.t, json.Unmarshal([]byte(out), &s), errs)
	return s, errs
}

// lines returns the payloads in a tenant's queue.
func (r *tenantRig) lines(tenant int) (lines []int) {
	entries, err := r.holder(tenantName(tenant)).Do("XRANGE", tenantKey(tenant), "-", "+")
	require.NoError(r.t, err)
	for _, entry := range entries.([]any) {
		fields := entry.([]any)[1].([]any)
		line, err := strconv.Atoi(fields[slices.Index(fields, "payload")+1].(string))
		require.NoError(r.t, err)
		lines = append(lines, line)
	}
	return lines
}

// requireLoaded checks that each queue has its jobs of tenantLines, once and in order.
func (r *tenantRig) requireLoaded(jobs, tenants int) {
	for i := range tenants {
		var want []int
		for line := i + 1; line <= jobs; line += tenants {
			want = append(want, line)
		}
		require.Equal(r.t, want, r.lines(i), tenantName(i))
	}
}

// calls returns how often the servers have run a command, also in scripts.
func (r *tenantRig) calls(command string) (n int) {
	for _, s := range r.masters {
		_, calls, _ := strings.Cut(s.Text("INFO", "commandstats"), "cmdstat_"+command+":calls=")
		calls, _, _ = strings.Cut(calls, ",")
		count, _ := strconv.Atoi(calls)
		n += count
	}
	return n
}

func (r *tenantRig) added() int { return r.calls("xadd") }

func (r *tenantRig) keys(pattern string) (keys []string) {
	for _, s := range r.masters {
		keys = append(keys, keysOf(r.t, s, pattern)...)
	}
	return keys
}

func keysOf(t testing.TB, s *testserver.Redis, pattern string) (keys []string) {
	found, err := s.Do("KEYS", pattern)
	require.NoError(t, err)
	for _, key := range found.([]any) {
		keys = append(keys, key.(string))
	}
	return keys
}

func stateFlag(t testing.TB) []string {
	return []string{"--resume", filepath.Join(t.TempDir(), "state")}
}

func TestEachRowGoesToItsTenant(t *testing.T) {
	t.Parallel()
	onServerAndCluster(t, func(t *testing.T, r *tenantRig) {
		w := startSetWorker(t, r.holder("hooks"))
		rows := "id,tenant,n\n1,a,10\n1,b,20\n2,default,30\n2,a,40\n1,a,10\n3,é c,50\n"
		errs := load(t, r.to+"&remember=1h", "--format", "csv", "--id-column", "id", "--queue-column", "tenant", "--payload", `"${n:int}"`, file(t, rows))
		require.Contains(t, errs, `queued 5 jobs in 4 queues of the set "hooks"`)
		require.ElementsMatch(t, []setJob{
			{"a", "1", "", "10"}, {"b", "1", "", "20"}, {"default", "2", "", "30"}, {"a", "2", "", "40"}, {"é c", "3", "", "50"},
		}, w.await(5))
	})
}

func TestAJobWithoutAQueueTakesThatOfTheFlag(t *testing.T) {
	t.Parallel()
	r := newTenantRig(t)
	s, errs := r.submit(`{"payload":1}`+"\n"+`{"queue":"tenant 1","payload":2}`, "--queue", tenantName(0), "--verify")
	require.Zero(t, s.Exit, errs)
	require.EqualValues(t, 2, s.Queues)
	r.requireLoaded(2, 2)
}

func TestATargetWithAQueueTakesNoOther(t *testing.T) {
	t.Parallel()
	r := newTenantRig(t)
	r.to += "&queue=tenant+0"
	s, errs := r.submit(tenantLines(2, 2))
	require.Equal(t, exitFailed, s.Exit)
	require.Contains(t, errs, "leave out the target's queue=")
	require.Equal(t, []string{tenantKey(0)}, r.keys("hooks:{*}"))
}

func TestAnEmptyOrInvalidTenantIsCorrupt(t *testing.T) {
	t.Parallel()
	r := newTenantRig(t)
	for _, c := range []struct{ query, flags, input, reason string }{
		{"", "--format csv --queue-column t", "t,n\n,1\n", "line 2: its queue is empty"},
		{"&queue=a", "--format csv --queue-column t", "t,n\n  ,1\n", "line 2: its queue is empty"},
		{"", "--format csv --queue-column t", "t,n\nNULL,1\n", "--allow null"},
		{"", "", `{"queue":"","payload":1}`, "its queue is empty"},
		{"", "--format json", `[{"queue":null,"payload":1}]`, "its queue is empty"},
		{"", "", `{"queue":" ","payload":1}`, "not blank"},
		{"", "", `{"queue":"a}:{b","payload":1}`, "no brace"},
	} {
		code, out, errs := jobsub(c.input, append([]string{"submit", "--to", r.to + c.query}, strings.Fields(c.flags)...)...)
		require.Equal(t, exitFailed, code, errs)
		require.Contains(t, errs, c.reason)
		require.Contains(t, out, "corrupt=1")
	}
	require.Zero(t, r.added())
}

func TestATenantMayBeCalledNull(t *testing.T) {
	t.Parallel()
	r := newTenantRig(t)
	s, errs := r.submit("t,n\nNULL,1\n", "--format", "csv", "--queue-column", "t", "--allow", "null")
	require.Zero(t, s.Exit, errs)
	s, errs = r.submit(`{"queue":"NULL","payload":1}`)
	require.Zero(t, s.Exit, errs)
	require.EqualValues(t, 2, r.masters[0].Int("XLEN", "hooks:{NULL}"))
}

func TestATargetWithAQueueTakesNullForAName(t *testing.T) {
	t.Parallel()
	r := newTenantRig(t)
	set := r.to
	r.to = set + "&queue=a"
	s, errs := r.submit("t,n\nNULL,1\n", "--format", "csv", "--queue-column", "t")
	require.Equal(t, exitFailed, s.Exit)
	require.Contains(t, errs, "leave out the target's queue=")
	require.NotContains(t, errs, "--allow null")

	r.to = set + "&queue=NULL"
	s, errs = r.submit("t,n\nNULL,1\n", "--format", "csv", "--queue-column", "t")
	require.Zero(t, s.Exit, errs)
	require.Equal(t, []string{"hooks:{NULL}"}, r.keys("hooks:{*}"))
}

func TestTooManyQueuesStopALoad(t *testing.T) {
	t.Parallel()
	r := newTenantRig(t)
	input := tenantLines(3*defaultMaxQueues, defaultMaxQueues) + `{"queue":"one more","payload":0}` + "\n"
	name := file(t, input)
	for _, flags := range [][]string{{name}, {name, "--dry-run"}, {name, "--limit", "1"}, append(stateFlag(t), name)} {
		s, errs := r.submit("", flags...)
		require.Equal(t, exitFailed, s.Exit)
		require.Contains(t, errs, "pass --max-queues 1001")
	}
	redirected, err := os.Open(name)
	require.NoError(t, err)
	defer redirected.Close()
	var out strings.Builder
	require.Equal(t, exitFailed, run([]string{"submit", "--to", r.to}, std{redirected, &out, &out}))
	require.Zero(t, r.masters[0].Int("DBSIZE"))

	s, errs := r.submit("", name, "--max-queues", "1001")
	require.Zero(t, s.Exit, errs)
	require.EqualValues(t, 1001, s.Queues)
	require.Contains(t, errs, " queues=1001")

	r.masters[0].Text("FLUSHALL")
	s, errs = r.submit(input)
	require.Equal(t, exitFailed, s.Exit)
	require.Contains(t, errs, `with "one more" in line 3001`)
	require.Contains(t, errs, fmt.Sprint("continue with --from-line ", s.Answered+1))
	r.requireLoaded(int(s.Answered), defaultMaxQueues)
}

// Each queue has equal jobs from before the load, and gets its first one in another run.
func TestVerifyReadsEachQueueFromWhereTheLoadBegan(t *testing.T) {
	t.Parallel()
	onServerAndCluster(t, func(t *testing.T, r *tenantRig) {
		name := file(t, strings.Repeat(tenantLines(20, 20), 3))
		flags := append(stateFlag(t), name)
		for _, flags := range [][]string{{name, "--verify"}, append(flags, "--limit", "7"), append(flags, "--verify")} {
			s, errs := r.submit("", flags...)
			require.Zero(t, s.Exit, errs)
			if s.Verify != nil {
				require.Zero(t, *s.Verify)
				require.EqualValues(t, 20, s.Queues)
			}
		}

		// A job in another tenant's queue does not make up for it.
		from := r.holder(tenantName(3))
		from.Int("XTRIM", tenantKey(3), "MAXLEN", "2")
		r.holder(tenantName(4)).Text("XADD", tenantKey(4), "*", "payload", "4")
		s, _ := r.submit("", append(flags, "--verify")...)
		require.Equal(t, exitFailed, s.Exit)
		require.EqualValues(t, 1, s.Verify.Lost)
	})
}

func TestMaxBacklogLimitsAllQueuesTogether(t *testing.T) {
	t.Parallel()
	onServerAndCluster(t, func(t *testing.T, r *tenantRig) {
		const jobs, limit, window = 200, 30, 10
		scheduled := strings.Repeat(`{"queue":"later","payload":0`+dueLater+"}\n", 2*limit)
		p := start(t, "submit", "--to", r.to, "--max-backlog", fmt.Sprint(limit), "--window", fmt.Sprint(window), file(t, scheduled+tenantLines(jobs, 50)))
		waiting := func() int { return r.added() - 2*limit }
		require.Eventually(t, func() bool { return waiting() > limit }, testWait, testPoll)

		measured := r.calls("xlen")
		require.Eventually(t, func() bool { return r.calls("xlen") > measured+5*(limit+window) }, testWait, testPoll)
		require.LessOrEqual(t, waiting(), limit+window)

		startSetWorker(t, r.holder("hooks")).await(jobs)
		code, errs := p.end(t)
		require.Zero(t, code, errs)
	})
}

func (r *tenantRig) pause(queues ...string) {
	c, err := redis.Open(r.t.Context(), redis.Options{Addr: r.masters[0].Addr()})
	require.NoError(r.t, err)
	defer c.Close()
	set := redis.QueueWorker{Client: c, Set: "hooks"}
	for _, name := range queues {
		require.NoError(r.t, set.Queue(name).Pause(r.t.Context()))
	}
}

func TestAPausedTenantHoldsUpNoOther(t *testing.T) {
	t.Parallel()
	onServerAndCluster(t, func(t *testing.T, r *tenantRig) {
		const jobs, tenants = 200, 4
		r.pause(tenantName(0))
		worker := startSetWorker(t, r.holder("hooks"))
		p := start(t, "submit", "--to", r.to, "--max-backlog", "10", "--window", "10", file(t, tenantLines(jobs, tenants)))

		worker.await(jobs - jobs/tenants)
		code, errs := p.end(t)
		require.Zero(t, code, errs)
		require.Len(t, r.lines(0), jobs/tenants)
	})
}

func TestAPausedTenantAtTheTopOfTheInputHoldsUpNoOther(t *testing.T) {
	t.Parallel()
	const jobs = 100
	const named, unnamed, other = `{"queue":"tenant 0","payload":1}` + "\n", `{"payload":1}` + "\n", `{"queue":"tenant 1","payload":2}` + "\n"
	for name, c := range map[string]struct{ pipe, file string }{
		"pipe":                           {pipe: strings.Repeat(named, jobs) + other},
		"pipe that goes on with --queue": {pipe: named + strings.Repeat(unnamed, jobs-1) + other},
		"file":                           {file: strings.Repeat(named, jobs) + other},
		"file that begins with --queue":  {file: strings.Repeat(unnamed, jobs) + other},
	} {
		t.Run(name, func(t *testing.T) {
			r := newTenantRig(t)
			r.pause(tenantName(0))
			flags := []string{"--queue", tenantName(0), "--max-backlog", "10", "--window", "10"}
			if c.file != "" {
				flags = append(flags, file(t, c.file))
			}
			s, errs := r.submit(c.pipe, flags...)
			require.Zero(t, s.Exit, errs)
			require.Len(t, r.lines(0), jobs)
			require.Equal(t, []int{2}, r.lines(1))
		})
	}
}

func TestMaxBacklogCountsAPausedQueueIfItMust(t *testing.T) {
	t.Parallel()
	unnamed := strings.Repeat(`{"payload":1}`+"\n", 200)
	for name, c := range map[string]struct {
		input, right string
		piped        bool
	}{
		"the load has no other":   {input: tenantLines(200, 1), right: "+hexists"},
		"the file names no queue": {input: unnamed, right: "+hexists"},
		"the pipe names no queue": {input: unnamed, right: "+hexists", piped: true},
		"the pause is hidden":     {input: tenantLines(200, 2), right: "-hexists"},
	} {
		t.Run(name, func(t *testing.T) {
			const limit, window = 10, 10
			r := newTenantRig(t)
			r.pause("default", tenantName(0), tenantName(1))
			r.masters[0].Text("ACL", "SETUSER", "default", c.right)
			args := []string{"submit", "--to", r.to, "--max-backlog", fmt.Sprint(limit), "--window", fmt.Sprint(window)}
			if c.piped {
				_, err := start(t, args...).in.WriteString(c.input)
				require.NoError(t, err)
			} else {
				start(t, append(args, file(t, c.input))...)
			}
			require.Eventually(t, func() bool { return r.added() > limit }, testWait, testPoll)

			measured := r.calls("xlen")
			require.Eventually(t, func() bool { return r.calls("xlen") > measured+10 }, testWait, testPoll)
			require.LessOrEqual(t, r.added(), limit+window)
		})
	}
}

func TestAResumeWaitsForNoQueueOutsideTheLoad(t *testing.T) {
	t.Parallel()
	r := newTenantRig(t)
	load(t, r.to, "--quiet", "--verify", file(t, strings.Repeat(`{"payload":0}`+"\n", 50)))
	flags := append(stateFlag(t), "--max-backlog", "20", file(t, tenantLines(10, 2)))
	s, errs := r.submit("", append(flags, "--limit", "4")...)
	require.Zero(t, s.Exit, errs)

	start(t, append([]string{"submit", "--to", r.to}, flags...)...)
	require.Eventually(t, func() bool { return len(r.lines(0))+len(r.lines(1)) == 10 }, testWait, testPoll)
}

func TestAResumeCountsTheDefaultQueueOfTheLoad(t *testing.T) {
	t.Parallel()
	r := newTenantRig(t)
	input := strings.Repeat(`{"payload":0}`+"\n", 30) + tenantLines(5, 1)
	flags := append(stateFlag(t), "--verify", file(t, input))
	s, errs := r.submit("", append(flags, "--limit", "30")...)
	require.Zero(t, s.Exit, errs)

	p := start(t, append([]string{"submit", "--to", r.to, "--max-backlog", "20"}, flags...)...)
	awaitPause(t, p, 30)
	require.Empty(t, r.lines(0))
}

// The jobs have no ids, so only the lanes can tell what a killed run has added.
func TestKilledRunsFillAThousandQueuesExactlyOnce(t *testing.T) {
	onServerAndCluster(t, func(t *testing.T, r *tenantRig) {
		const tenants = 1000
		jobs := *exactJobs / 2
		flags := append(stateFlag(t), file(t, tenantLines(jobs, tenants)))
		poll := time.NewTicker(10 * time.Millisecond) // more often would starve the run
		defer poll.Stop()
		for kill := range *exactKills {
			signalAndWait(t, start(t, append([]string{"submit", "--quiet", "--to", r.to}, flags...)...), syscall.SIGKILL, func() int {
				<-poll.C
				if added := r.added(); added < jobs {
					return added
				}
				return jobs + kill // a run that has nothing to send must not be waited for
			}, kill*jobs/(*exactKills+1))
		}

		s, errs := r.submit("", append(flags, "--verify")...)
		require.Zero(t, s.Exit, errs)
		require.Zero(t, *s.Verify)
		require.EqualValues(t, tenants, s.Queues)
		r.requireLoaded(jobs, tenants)
		require.Empty(t, r.keys("*:producer:*"), "the keys of all runs are deleted")
	})
}

// A run can be killed between its last jobs and their announcement, and leave nothing to send.
func TestAResumeAnnouncesEveryQueueThatHasJobs(t *testing.T) {
	t.Parallel()
	onServerAndCluster(t, func(t *testing.T, r *tenantRig) {
		const tenants, names = 30, "hooks:{hooks}:queues"
		set := r.holder("hooks")
		announced := func() int { return set.Int("ZCOUNT", names, "-inf", "0") }
		flags := append(stateFlag(t), file(t, tenantLines(tenants, tenants)))
		s, errs := r.submit("", flags...)
		require.Zero(t, s.Exit, errs)
		require.Equal(t, tenants, announced())

		set.Int("DEL", names)
		r.holder(tenantName(0)).Int("DEL", tenantKey(0))
		s, errs = r.submit("", flags...)
		require.Zero(t, s.Exit, errs)
		require.Equal(t, tenants-1, announced())
	})
}

// One shard goes back to older data between two runs. It keeps the lanes of the first, and lacks those of the second.
func TestAResumeNamesTheLinesThatOneShardHasLost(t *testing.T) {
	t.Parallel()
	const jobs, tenants = 300, 60
	r := newClusterTenantRig(t)
	report := filepath.Join(t.TempDir(), "report")
	flags := append(stateFlag(t), "--report", report, file(t, tenantLines(jobs, tenants)))
	s, errs := r.submit("", append(flags, "--limit", "100")...)
	require.Zero(t, s.Exit, errs)
	goBack := r.snapshot(r.masters[1])

	s, errs = r.submit("", append(flags, "--limit", "100")...)
	require.Zero(t, s.Exit, errs)
	goBack()

	s, _ = r.submit("", flags...)
	require.Equal(t, exitFailed, s.Exit)
	require.Equal(t, r.linesOn(r.masters[1], 101, 200, tenants), reportedLines(t, report))
	s, errs = r.submit("", append(flags, "--maybe", "resend")...)
	require.Zero(t, s.Exit, errs)
	r.requireLoaded(jobs, tenants)
}

// A shard goes back to older data within a run. Each of its lanes has lost jobs, and only some get a further batch.
func TestARunNamesTheLinesThatOneShardHasLost(t *testing.T) {
	t.Parallel()
	const tenants = 30
	r := newClusterTenantRig(t)
	report := filepath.Join(t.TempDir(), "report")
	p := start(t, "submit", "--to", r.to, "--report", report)
	send := func(jobs, total int) {
		_, err := p.in.WriteString(tenantLines(jobs, tenants))
		require.NoError(t, err)
		require.Eventually(t, func() bool { return r.added() == total }, testWait, testPoll)
	}

	send(tenants, tenants)
	goBack, lost := r.snapshot(r.masters[1]), r.linesOn(r.masters[1], tenants+1, 2*tenants, tenants)
	send(tenants, 2*tenants)
	goBack()
	_, err := p.in.WriteString(tenantLines(tenants/2, tenants))
	require.NoError(t, err)
	require.NoError(t, p.in.Close())

	code, errs := p.end(t)
	require.Equal(t, exitFailed, code, errs)
	reported := reportedLines(t, report)
	maps.DeleteFunc(reported, func(line int, _ bool) bool { return line > 2*tenants }) // the loss has stopped these
	require.Equal(t, lost, reported, errs)
}

// snapshot returns a function that takes a shard back to its present data.
func (r *tenantRig) snapshot(shard *testserver.Redis) (goBack func()) {
	dumps := map[string]string{}
	for _, key := range keysOf(r.t, shard, "*") {
		dumps[key] = shard.Text("DUMP", key)
	}
	return func() {
		shard.Text("FLUSHALL")
		for key, dump := range dumps {
			shard.Text("RESTORE", key, "0", dump)
		}
	}
}

// linesOn returns those of the lines first to last of tenantLines that go to a shard.
func (r *tenantRig) linesOn(shard *testserver.Redis, first, last, tenants int) map[int]bool {
	lines := map[int]bool{}
	for line := first; line <= last; line++ {
		if r.holder(tenantName((line-1)%tenants)) == shard {
			lines[line] = true
		}
	}
	return lines
}

// killJobs makes all jobs of the set dead, and returns a worker for the calls of an operator.
func (r *tenantRig) killJobs(tenants int) redis.QueueWorker {
	c, err := redis.Open(r.t.Context(), redis.Options{Addr: r.masters[0].Addr()})
	require.NoError(r.t, err)
	r.t.Cleanup(func() { _ = c.Close(); <-c.Done() })
	worker := redis.QueueWorker{Client: c, Set: "hooks", Handle: func(context.Context, *redis.Job) error { return redis.ErrDoNotRetry }}

	ctx, cancel := context.WithCancel(r.t.Context())
	var running sync.WaitGroup
	defer running.Wait()
	defer cancel()
	running.Go(func() { assert.NoError(r.t, worker.Run(ctx)) })
	for i := range tenants {
		require.Eventually(r.t, func() bool { return len(r.lines(i)) == 0 }, unannounced, testPoll)
	}
	return worker
}

func withIDs(lines string) string {
	return strings.ReplaceAll(lines, `{"queue"`, `{"id":"sync","queue"`)
}

func TestTheIDOfADeadJobFailsItsRow(t *testing.T) {
	t.Parallel()
	r := newTenantRig(t)
	s, errs := r.submit(withIDs(tenantLines(1, 1)))
	require.Zero(t, s.Exit, errs)
	worker := r.killJobs(1)

	flags := append(stateFlag(t), file(t, withIDs(tenantLines(2, 2))))
	for range 2 {
		s, errs = r.submit("", flags...)
		require.Equal(t, exitFailed, s.Exit)
		require.EqualValues(t, 1, s.Failed)
		require.Zero(t, s.Known)
		require.Contains(t, errs, "requeue it, or delete it from the dead jobs")
	}

	_, err := worker.Queue(tenantName(0)).DeleteDead(t.Context(), "sync")
	require.NoError(t, err)
	s, errs = r.submit("", flags...)
	require.Zero(t, s.Exit, errs)
	r.requireLoaded(2, 2)
}

// The state is cut after the intent to send, as a kill leaves it. Without its lane, the jobs are resent.
func TestAResumeAcceptsItsOwnJobsThatHaveDied(t *testing.T) {
	t.Parallel()
	for _, laneKept := range []bool{true, false} {
		r := newTenantRig(t)
		flags := append(stateFlag(t), file(t, withIDs(tenantLines(4, 4))))
		s, errs := r.submit("", append(flags, "--limit", "3")...)
		require.Zero(t, s.Exit, errs)
		text, err := os.ReadFile(flags[1])
		require.NoError(t, err)
		anchor := strings.Index(string(text), ",a,")
		require.NoError(t, os.Truncate(flags[1], int64(anchor+strings.IndexByte(string(text[anchor:]), '\n')+1)))
		r.killJobs(3)

		if !laneKept {
			r.masters[0].Int("DEL", r.keys("*:producer:*")[0])
			flags = append(flags, "--maybe", "resend")
		}
		s, errs = r.submit("", flags...)
		require.Zero(t, s.Exit, errs)
		require.Equal(t, !laneKept, strings.Contains(errs, "3 of the resent jobs in doubt count as known, but their ids belong to dead jobs"), errs)
		require.Equal(t, []int{4}, r.lines(3))
		require.Empty(t, r.lines(0))
	}
}

func TestARowSetsItsTriesAndTimeout(t *testing.T) {
	t.Parallel()
	r := newTenantRig(t)
	r.to += "&tries=5&job_timeout=" + time.Minute.String()
	s, errs := r.submit(`{"queue":"a","payload":1,"tries":2,"timeout_ms":1500}` + "\n" + `{"queue":"b","payload":1}`)
	require.Zero(t, s.Exit, errs)
	require.Contains(t, r.masters[0].Text("XRANGE", "hooks:{a}", "-", "+"), "fd.tries 2 fd.timeout 1500")
	require.Contains(t, r.masters[0].Text("XRANGE", "hooks:{b}", "-", "+"), "fd.tries 5 fd.timeout 60000")
}
