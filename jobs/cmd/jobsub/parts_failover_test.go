package main

import (
	"fmt"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/parts"
	"github.com/fdengine/fullduplex/internal/testrig/faults/tally"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
)

// replicatedQueue is a queue on a primary that can be replaced.
type replicatedQueue struct {
	to, key  string
	primary  *testserver.Redis
	replicas []*testserver.Redis
	promoted func() *testserver.Redis // waits for the successor of primary
}

func onSentinel(t *testing.T) replicatedQueue {
	nodes := testserver.StartSentinel(t)
	return replicatedQueue{
		to: "redis://" + nodes.Addrs()[0] + "?master_name=" + testserver.PrimaryName + "&", key: "jobs", primary: nodes.Nodes[0], replicas: nodes.Nodes[1:],
		promoted: func() *testserver.Redis {
			primary, _ := nodes.AwaitPrimary(nodes.Nodes[0])
			for _, s := range nodes.Sentinels { // a busy machine must not cause a second failover
				s.Text("SENTINEL", "SET", testserver.PrimaryName, "down-after-milliseconds", "120000")
			}
			return primary
		},
	}
}

func onCluster(t *testing.T) replicatedQueue {
	nodes := testserver.StartCluster(t)
	key, slot := inShard(0)
	old := nodes.Master(slot)
	_, otherSlot := inShard(1)
	return replicatedQueue{
		to: "redis://" + nodes.Master(otherSlot).Addr() + "?", key: key, primary: old, replicas: []*testserver.Redis{nodes.Replica(old)},
		promoted: func() *testserver.Redis { master, _ := nodes.AwaitMaster(slot, old); return master },
	}
}

// lastPart matches a producer's script in the slow log. It captures the last acknowledged position
// and the position just before the script's jobs.
var lastPart = regexp.MustCompile(`:producer:\S+ \d+ \d+ (\d+) (\d+) `)

// pausedClient matches a blocked connection of a producer in CLIENT LIST, and captures its id.
var pausedClient = regexp.MustCompile(`(?m)^id=(\d+) .* flags=\w*b.* cmd=(?:eval|exec|multi|ltrim|rpush) `)

// pauseWithinABatch pauses writes on s once s has stored at least the given number of jobs. It picks
// a moment when between 1 and 700 jobs of a batch have been stored and another request is blocked.
// It returns the position just before the jobs of the latest script in the slow log.
func pauseWithinABatch(t *testing.T, s *testserver.Redis, jobs int) (position int) {
	w := s.Witness()
	ask := func(args ...string) string {
		reply, err := w.Do(args...)
		require.NoError(t, err)
		return fmt.Sprint(reply)
	}
	isWithin := func(most int) bool {
		m := lastPart.FindStringSubmatch(ask("SLOWLOG", "GET", "8"))
		if m == nil {
			return false
		}
		acked, _ := strconv.Atoi(m[1])
		position, _ = strconv.Atoi(m[2])
		return position >= jobs && position > acked && position-acked < most
	}
	// A paused server reads the whole batch, which enlarges the connection's input buffer for good.
	// The server runs all buffered requests without a break, so proceed kills that connection.
	proceed := func() {
		for _, m := range pausedClient.FindAllStringSubmatch(ask("CLIENT", "LIST"), -1) {
			ask("CLIENT", "KILL", "ID", m[1])
		}
		ask("CLIENT", "UNPAUSE")
	}
	proceed()
	for deadline := time.Now().Add(testWait); time.Now().Before(deadline); {
		if !isWithin(500) {
			continue
		}
		ask("CLIENT", "PAUSE", "60000", "WRITE")
		if isWithin(700) && pausedClient.MatchString(ask("CLIENT", "LIST")) {
			return position
		}
		proceed()
	}
	t.Fatal("no batch of several parts was found in flight")
	return 0
}

// The primary is killed early in a batch of about 200 parts. If the failover loses no data, each job
// is stored once and in order. If the replicas lag, the run reports the jobs that the replicas lack.
// Half of the cases run only with -faults.full.
func TestAFailoverWithinABatch(t *testing.T) {
	defer parts.Force(parts.Forced())
	parts.Force(200)
	for name, setUp := range map[string]func(*testing.T) replicatedQueue{"sentinel": onSentinel, "cluster": onCluster} {
		for _, mode := range []string{"--idempotent", "--replicas=1", "lagging"} {
			for kind, killed := range map[string]bool{"list": false, "stream": true} {
				if mode == "--replicas=1" != (name == "cluster") { // test each kind with and without a kill
					killed = !killed
				}
				if !tally.Full() && killed != (name == "sentinel") {
					continue
				}
				t.Run(fmt.Sprintf("%s %s %s killed=%t", name, mode, kind, killed), func(t *testing.T) {
					failOverWithinABatch(t, setUp(t), kind, mode, killed)
				})
			}
		}
	}
}

func failOverWithinABatch(t *testing.T, q replicatedQueue, kind, mode string, killed bool) {
	const n = 100_000
	lagging := mode == "lagging"
	if lagging {
		mode = "--idempotent"
	}
	var input strings.Builder
	for line := range n {
		fmt.Fprintf(&input, "%0250d\n", line) // five such jobs are large enough for a transaction
	}
	dir := t.TempDir()
	report := filepath.Join(dir, "report")
	args := []string{"--to", q.to + kind + "=" + q.key, mode, "--format", "lines", "--window", "2000", "--max-outage", "2m",
		"--report", report, "--resume", filepath.Join(dir, "state"), file(t, input.String())}
	q.primary.Text("CONFIG", "SET", "slowlog-log-slower-than", "0")
	p := start(t, append([]string{"submit", "--quiet"}, args...)...)
	at := pauseWithinABatch(t, q.primary, 2000)
	if mode == "--idempotent" { // with --replicas, the last parts may or may not have reached a replica
		for _, replica := range q.replicas {
			require.Eventually(t, func() bool { return replicationOffset(replica) >= replicationOffset(q.primary) }, testWait, testPoll)
		}
	}
	if lagging {
		for _, replica := range q.replicas {
			replica.Text("CONFIG", "SET", "masterauth", "wrong") // keeps the replica from reconnecting
		}
		q.primary.Text("CLIENT", "KILL", "TYPE", "replica")
		pauseWithinABatch(t, q.primary, at+2000)
	}
	if killed {
		require.NoError(t, p.Process.Kill())
	}
	q.primary.Kill9()
	primary := q.promoted()
	if mode == "--replicas=1" && len(q.replicas) == 1 {
		q.primary.Restart() // the old primary rejoins as the replica
	}
	code, errs := p.end(t)
	if killed {
		var s summary
		s, errs = submitForSummary(t, args...)
		code = s.Exit
	}

	if lagging {
		require.Equal(t, exitFailed, code, errs)
		lost := lostLines(t, report)
		require.NotEmpty(t, lost, errs)
		s, errs := submitForSummary(t, append(args, "--maybe", "resend")...)
		require.Zero(t, s.Exit, errs)
		seen, reported := make([]int, n), map[int64]bool{}
		for _, number := range storedNumbers(t, primary, q.key) {
			seen[number]++
		}
		for _, line := range lost {
			reported[line] = true
		}
		for number, copies := range seen {
			explained := copies == 2 && reported[int64(number+1)]
			require.True(t, copies == 1 || explained, "line %d is stored %d times\n%s", number+1, copies, errs)
		}
		return
	}
	require.Zero(t, code, errs)
	lines := storedNumbers(t, primary, q.key)
	require.Equal(t, n, len(lines))
	for i, number := range lines {
		require.Equal(t, i, number)
	}
}

func replicationOffset(s *testserver.Redis) int {
	offset, _ := strconv.Atoi(regexp.MustCompile(`master_repl_offset:(\d+)`).FindStringSubmatch(s.Text("INFO", "replication"))[1])
	return offset
}

// storedNumbers returns the payloads of a list or stream, which are integers.
func storedNumbers(t *testing.T, s *testserver.Redis, key string) (numbers []int) {
	for _, job := range stored(t, s, key) {
		number, err := strconv.Atoi(strings.TrimSuffix(job[strings.LastIndexByte(job, ' ')+1:], "]"))
		require.NoError(t, err)
		numbers = append(numbers, number)
	}
	return numbers
}
