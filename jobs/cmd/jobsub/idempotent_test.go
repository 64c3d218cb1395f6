package main

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/memnet"
	"github.com/fdengine/fullduplex/internal/testrig/partcount"
	"github.com/fdengine/fullduplex/internal/testrig/relay"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
)

// mixedJobs returns NDJSON jobs whose payloads are the integers in [from, to). Blocks of 50 jobs
// without IDs alternate with blocks of 50 with IDs.
func mixedJobs(from, to int) string {
	var b strings.Builder
	for n := from; n < to; n++ {
		if n/50%2 == 1 {
			fmt.Fprintf(&b, "{\"id\":\"job-%d\",\"payload\":%[1]d}\n", n)
		} else {
			fmt.Fprintf(&b, "{\"payload\":%d}\n", n)
		}
	}
	return b.String()
}

// stored returns the elements of a list, or the fields and values of each entry of a stream.
func stored(t *testing.T, s *testserver.Redis, key string) (all []string) {
	t.Helper()
	const page = 5000 // so that each reply arrives within the witness's timeout
	isStream := s.Text("TYPE", key) == "stream"
	for from := "-"; ; {
		read := []string{"LRANGE", key, strconv.Itoa(len(all)), strconv.Itoa(len(all) + page - 1)}
		if isStream {
			read = []string{"XRANGE", key, from, "+", "COUNT", strconv.Itoa(page)}
		}
		v, err := s.Do(read...)
		require.NoError(t, err)
		elements := v.([]any)
		for _, element := range elements {
			if entry, ok := element.([]any); ok {
				from, element = fmt.Sprint("(", entry[0]), entry[1]
			}
			all = append(all, fmt.Sprint(element))
		}
		if len(elements) < page {
			return all
		}
	}
}

// requireInOrder checks that key holds the payloads 0 to n-1, each once and in order.
func requireInOrder(t *testing.T, s *testserver.Redis, key string, n int) {
	t.Helper()
	all := stored(t, s, key)
	require.Len(t, all, n)
	for i, job := range all {
		require.Equal(t, strconv.Itoa(i), strings.TrimSuffix(job[strings.LastIndexByte(job, ' ')+1:], "]"))
	}
}

// piped runs jobsub submit --json on the jobs that feed writes.
func piped(t *testing.T, feed func(write func(jobs string)), args ...string) (s summary, errs string) {
	t.Helper()
	return pipedUntilEnd(t, func(write func(string), _ <-chan struct{}) { feed(write) }, args...)
}

// pipedUntilEnd is like piped, and gives feed a channel that is closed when the run has ended.
func pipedUntilEnd(t *testing.T, feed func(write func(jobs string), ended <-chan struct{}), args ...string) (s summary, errs string) {
	t.Helper()
	in, w := io.Pipe()
	var out, stderr bytes.Buffer
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		defer in.Close()
		run(append([]string{"submit", "--json", "--quiet"}, args...), std{in, &out, &stderr})
	}()
	func() {
		defer func() { _ = w.Close(); <-ended }()
		feed(func(jobs string) { _, _ = io.WriteString(w, jobs) }, ended) // the write fails if jobsub has already stopped
	}()
	require.NoError(t, json.Unmarshal(out.Bytes(), &s))
	return s, stderr.String()
}

// cuttingProxy starts a proxy that cuts each connection after between least and 7/6 of least reply
// bytes. links counts its connections.
func cuttingProxy(t *testing.T, to string, least int64) (addr string, links *atomic.Int64) {
	p := relay.Start(t, to, relay.Options{})
	links = new(atomic.Int64)
	p.OnLink(func(l *relay.Link) {
		l.Lanes(relay.Replies)[0].CutAfter(least+links.Add(1)*37%(least/6), memnet.Cut{Drop: true})
	})
	return p.Addr(), links
}

func waitsForReplicas(s *testserver.Redis) bool {
	return !strings.Contains(s.Text("INFO", "clients"), "\nblocked_clients:0")
}

func TestIdempotentLeavesNoMaybeAndStoresTheSameData(t *testing.T) {
	t.Parallel()
	primary, replica := testserver.StartReplicated(t)
	for _, kind := range []string{"?list=", "?body=job&list=", "?stream="} {
		// The job count and the reply bytes per connection are chosen to force more than 8
		// connections, even if every batch fills the window of 25 jobs, which gives the fewest
		// reply bytes. The replies to 50 jobs with IDs and 50 without then take over 90 bytes for a
		// list, and 750 for a stream.
		jobs, cutAfter := 7000, int64(600)
		if kind == "?stream=" {
			jobs, cutAfter = 2000, 1500
		}
		in := file(t, mixedJobs(0, jobs))
		primary.Text("FLUSHALL")
		code, _, errs := jobsub("", "submit", "--to", "redis://"+primary.Addr()+kind+"plain", in)
		require.Zero(t, code, errs)
		want := stored(t, primary, "plain")
		for key, witness := range map[string]*testserver.Redis{"--idempotent": primary, "--replicas=1": replica} {
			addr, links := cuttingProxy(t, partcount.Expect(t, primary.Addr(), 10), cutAfter)
			name := strings.Trim(key, "-=1")
			code, out, errs := jobsub("", "submit", "--window", "25", "--to", "redis://"+addr+kind+name, key, in)
			require.Zero(t, code, errs)
			require.Contains(t, out, fmt.Sprintf("accepted=%d answered=%[1]d not_sent=0 maybe=0 ", jobs))
			require.Greater(t, links.Load(), int64(8), "%s: an uncut run has at most 5 connections", kind)
			require.Equal(t, want, stored(t, witness, name))
			require.Equal(t, jobs/2, witness.Int("SCARD", name+":ids"))
		}
	}
}

func TestInDoubtMessageSuggestsIdempotent(t *testing.T) {
	t.Parallel()
	addr := losingOneReply(t, testserver.StartRedis(t, testserver.RedisOptions{}).Addr())
	code, _, errs := jobsub(jsonLines(1000)+`{"payload":"<cut>"}`, "submit", "--idempotent=false", "--to", "redis://"+addr+"?list=l")
	require.Equal(t, exitFailed, code)
	require.Contains(t, errs, "without --idempotent=false")
}

func TestIdempotentRejectsUnsupportedTargetsAndFlags(t *testing.T) {
	t.Parallel()
	for want, args := range map[string][]string{
		"jobd always deduplicates":         {"--idempotent", "--to", "jobd://127.0.0.1:1"},
		"target 2: --idempotent and":       {"--replicas", "1", "--to", "redis://127.0.0.1:1", "--to", "embedded:"},
		"beanstalkd can neither":           {"--replicas", "1", "--to", "beanstalk://127.0.0.1:1/t"},
		"neither --retries nor --no-retry": {"--idempotent", "--no-retry", "--to", "redis://127.0.0.1:1"},
		"want no --idempotent=false":       {"--idempotent=false", "--replicas", "1", "--to", "redis://127.0.0.1:1"},
		"--replicas is -1":                 {"--replicas", "-1", "--to", "redis://127.0.0.1:1"},
	} {
		code, _, errs := jobsub(jsonLines(1), append([]string{"submit", "--dry-run"}, args...)...)
		require.Equal(t, exitFailed, code)
		require.Contains(t, errs, want)
	}
}

func TestIdempotentReportsMissingPermissionsAndRefusals(t *testing.T) {
	t.Parallel()
	s := testserver.StartRedis(t, testserver.RedisOptions{})
	s.Text("ACL", "SETUSER", "u", "on", ">pw", "~jobs*", "+rpush")
	args := []string{"submit", "--idempotent", "--to", "redis://u:pw@" + s.Addr() + "?list=jobs"}
	code, out, errs := jobsub(mixedJobs(0, 100), args...)
	require.Equal(t, exitFailed, code)
	require.Contains(t, errs, "user u needs permission to EVAL, GET, SET, PEXPIRE and RPUSH with the keys jobs and jobs:producer:*")
	require.Contains(t, out, "accepted=0 ")

	s.Text("ACL", "SETUSER", "u", "+eval", "+get", "+set", "+pexpire", "+sadd", "+srem")
	code, _, errs = jobsub(mixedJobs(0, 100), args...)
	require.Zero(t, code, errs)
	requireInOrder(t, s, "jobs", 100)

	s.Text("SET", "jobs", "a string")
	report := filepath.Join(t.TempDir(), "report")
	code, out, errs = jobsub(mixedJobs(50, 200), append(args, "--report", report)...)
	require.Equal(t, exitFailed, code)
	require.Contains(t, out, "accepted=150 answered=150 not_sent=0 maybe=0 ")
	require.Contains(t, out, "known=50")
	require.Contains(t, errs, "failed=100")
	text, err := os.ReadFile(report)
	require.NoError(t, err)
	require.Equal(t, 100, strings.Count(string(text), "WRONGTYPE"))
	require.Equal(t, 50, s.Int("SCARD", "jobs:ids"))
}

// A job whose ID the server already has causes no write, and since Redis 7.2 a WAIT after it
// succeeds even without a replica. jobsub must not take that as confirmation of the job.
func TestAJobThatNoReplicaHoldsIsNotAcknowledged(t *testing.T) {
	t.Parallel()
	for name, job := range map[string]string{"no id": `{"payload":1}`, "known id": `{"id":"known","payload":1}`} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			testserver.EscalateAfterPause(t, testserver.ShortTimeout, func(outage time.Duration) bool {
				primary, replica := testserver.StartReplicated(t)
				stopped := false
				s, errs := pipedUntilEnd(t, func(write func(string), ended <-chan struct{}) {
					write(jsonLines(1))
					if !awaitOrEnd(t, ended, func() bool { return primary.Int("XLEN", "jobs") == 1 }) {
						return
					}
					write(mixedJobs(50, 51))
					if !awaitOrEnd(t, ended, func() bool { return replica.Int("XLEN", "jobs") == 2 && !waitsForReplicas(primary) }) {
						return
					}
					replica.Stop()
					stopped = true
					primary.Text("SADD", "jobs:ids", "known")
					write(job + "\n")
				}, "--replicas", "1", "--max-outage", outage.String(), "--to", "redis://"+primary.Addr())
				require.Equal(t, exitFailed, s.Exit, errs)
				require.Less(t, s.Answered, int64(3))
				if !stopped || !strings.Contains(s.Error, "not confirmed") {
					t.Log(errs) // the time ran out before the first WAIT for the last job returned
					return false
				}

				require.Positive(t, s.Maybe)
				require.Equal(t, 2, primary.Int("SCARD", "jobs:ids"))
				return true
			})
		})
	}
}

func TestTooFewReplicasAreReportedBeforeAnyJobIsSent(t *testing.T) {
	t.Parallel()
	s := testserver.StartRedis(t, testserver.RedisOptions{})
	out := submitUntilCause(t, "0 of 1 replicas", mixedJobs(50, 60), "--replicas", "1", "--to", "redis://"+s.Addr())
	require.Contains(t, out, "accepted=0 ")
	require.Zero(t, s.Int("EXISTS", "jobs"))
}

// Refused jobs are not in doubt. The last resend leaves at --max-outage, and its batch times out a second
// later, so only a pause can keep the refusal from arriving in time.
func TestIdempotentStopsAfterAnOutage(t *testing.T) {
	testserver.NeedVersion(t, 7, 0) // older servers let scripts ignore min-replicas-to-write
	t.Parallel()
	for _, from := range []int{0, 50} { // without and with ids
		t.Run(fmt.Sprint(from), func(t *testing.T) {
			t.Parallel()
			testserver.EscalateAfterPause(t, time.Second, func(outage time.Duration) bool {
				server := testserver.StartRedis(t, testserver.RedisOptions{})
				s, errs := piped(t, func(write func(string)) {
					write("\n")
					server.Text("CONFIG", "SET", "min-replicas-to-write", "1")
					write(mixedJobs(from, 200))
				}, "--idempotent", "--max-outage", outage.String(), "--to", "redis://"+server.Addr()+"?list=l")
				require.Zero(t, server.Int("LLEN", "l"))
				require.Zero(t, s.Answered, errs)
				require.Equal(t, exitFailed, s.Exit, errs)
				if !strings.Contains(errs, "NOREPLICAS") || s.Maybe > 0 {
					t.Log(errs)
					return false
				}

				require.Contains(t, s.Error, "gave up", errs)
				require.Positive(t, s.NotSent, errs)
				require.Equal(t, s.Accepted, s.NotSent, errs)
				return true
			})
		})
	}
}

func TestReplicasSurviveFailoversAndMigrationInOrder(t *testing.T) {
	t.Parallel()
	submit := func(t *testing.T, to, replicas string, faults ...func()) (jobs int) {
		s, errs := piped(t, func(write func(string)) {
			for _, fault := range append(faults, func() {}) {
				write(mixedJobs(jobs, jobs+1000))
				jobs += 1000
				fault()
			}
		}, "--replicas", replicas, "--max-outage", "2m", "--window", "25", "--verify", "--to", to)
		require.Zero(t, s.Exit, errs)
		return jobs
	}
	t.Run("cluster", func(t *testing.T) {
		t.Parallel()
		nodes := testserver.StartCluster(t, "--cluster-node-timeout", "15000")
		key, slot := inShard(1)
		jobs := submit(t, "redis://"+nodes.Nodes[2].Addr()+"?list="+key, "1",
			func() { nodes.MoveSlots(slot, slot, nodes.Master(slot), nodes.Master(0)) },
			func() { nodes.Failover(slot) })
		requireInOrder(t, nodes.Master(slot), key, jobs)
	})
	t.Run("sentinel", func(t *testing.T) {
		t.Parallel()
		nodes := testserver.StartSentinel(t)
		jobs := submit(t, "redis://"+nodes.Addrs()[0]+"?master_name="+testserver.PrimaryName, "2", func() { nodes.Failover() })
		primary, _ := nodes.AwaitPrimary(nil)
		requireInOrder(t, primary, "jobs", jobs)
	})
}

func TestIdempotentResumesAfterAnInterruptInOrder(t *testing.T) {
	t.Parallel()
	const jobs = 3000
	s := testserver.StartRedis(t, testserver.RedisOptions{})
	args := []string{"submit", "--quiet", "--to", "redis://" + s.Addr() + "?list=l", "--resume", filepath.Join(t.TempDir(), "state"), file(t, mixedJobs(0, jobs))}
	b := start(t, append(args, "--idempotent", "--rate", "200")...)
	signalAndWait(t, b, os.Interrupt, func() int { return s.Int("LLEN", "l") }, 75)
	require.Equal(t, exitInterrupted, b.ProcessState.ExitCode())
	require.Contains(t, b.out.String(), " not_sent=0 maybe=0 ")

	code, out, errs := jobsub("", append(args, "--idempotent", "--verify")...)
	require.Zero(t, code, errs)
	require.Contains(t, out, " maybe=0 lost=0 duplicated=0 ")
	requireInOrder(t, s, "l", jobs)
	require.Equal(t, "[]", s.Text("KEYS", "l:producer:*"))
	code, out, errs = jobsub("", args...)
	require.Zero(t, code, errs)
	require.Contains(t, out, " earlier=3000")
}

func TestAnInterruptEndsTheWaitForReplicas(t *testing.T) {
	t.Parallel()
	for _, from := range []int{0, 50} { // without and with ids
		t.Run(fmt.Sprint(from), func(t *testing.T) {
			t.Parallel()
			primary, replica := testserver.StartReplicated(t)
			b := start(t, "submit", "--quiet", "--replicas", "1", "--drain", "0s", "--max-outage", "2m", "--to", "redis://"+primary.Addr())
			fmt.Fprint(b.in, mixedJobs(from, from+1))
			awaitLength(t, primary, "jobs", 1)
			replica.Stop()
			fmt.Fprint(b.in, mixedJobs(from+1, from+2))
			require.Eventually(t, func() bool { return waitsForReplicas(primary) }, testWait, testPoll)
			require.NoError(t, b.Process.Signal(os.Interrupt))
			code, errs := b.end(t)
			require.Equal(t, exitInterrupted, code, errs)
			require.NotContains(t, errs, "no outcome")
			require.Regexp(t, `answered=[01] `, b.out.String())
		})
	}
}
