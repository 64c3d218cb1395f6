package main

import (
	"encoding/json"
	"fmt"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/cluster"
	"github.com/fdengine/fullduplex/internal/testrig/faults/tally"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
)

// submitDuringFailover submits n jobs to a stream over two seconds, and calls fail when primary has a
// quarter of them. flags apply to this run only. The returned args can be used for another run; the
// last two are --resume and the state file.
func submitDuringFailover(t *testing.T, n int, to, stream string, ids bool, primary *testserver.Redis, fail func(), flags ...string) (s summary, args []string) {
	t.Helper()
	format := map[bool]string{true: "ndjson", false: "lines"}[ids]
	args = []string{"submit", "--to", to, "--json", "--verify", "--format", format, bigFile(t, n, ids), "--resume", filepath.Join(t.TempDir(), "state")}
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		s = submitAndVerify(t, append(append(args, "--rate", fmt.Sprint(n/2)), flags...)...)
	}()
	awaitLength(t, primary, stream, n/4)
	fail()
	<-ended
	require.EqualValues(t, []int64{int64(n), 0, 0}, []int64{s.Accepted, s.Failed, s.NotSent})
	require.Equal(t, s.Accepted, s.Answered+s.Maybe)
	require.Equal(t, s.Exit == 0, *s.Lost+s.Maybe == 0)
	return s, args
}

// submitAndVerify runs jobsub and returns its JSON summary. It checks that the run reports no error and
// that verification finds no duplicate or unexpected job.
func submitAndVerify(t *testing.T, args ...string) (s summary) {
	_, out, errs := jobsub("", args...)
	t.Log(errs)
	assert.NoError(t, json.Unmarshal([]byte(out), &s))
	assert.Empty(t, s.Error)
	if assert.NotNil(t, s.Verify) {
		assert.Zero(t, s.Verify.Duplicated+s.Verify.Unsent+s.Verify.Strange)
	}
	return s
}

func awaitLength(t *testing.T, s *testserver.Redis, stream string, n int) {
	t.Helper()
	w := s.Witness()
	require.Eventually(t, func() bool {
		v, err := w.Do("XLEN", stream)
		return err == nil && v.(int64) >= int64(n)
	}, 20*time.Second, time.Millisecond)
}

// inShard returns a stream name, and its slot, that belongs to the given shard of a three-shard
// cluster.
func inShard(shard int) (stream string, slot int) {
	for i := 0; ; i++ {
		stream = fmt.Sprint("jobs", i)
		slot = int(cluster.Slot([]byte(stream)))
		if slot*3/cluster.Slots == shard {
			return stream, slot
		}
	}
}

func TestClusterFailoverAndSlotMigrationLoseNoJob(t *testing.T) {
	nodes := testserver.StartCluster(t)
	failover := func(slot int) { nodes.Failover(slot) }
	for shard, tc := range []struct {
		ids  bool
		fail func(slot int)
	}{{true, failover}, {false, failover}, {true, func(slot int) { nodes.MoveSlots(slot, slot, nodes.Master(slot), nodes.Master(0)) }}} {
		stream, slot := inShard(shard)
		to := "redis://" + nodes.Nodes[2].Addr() + "?stream=" + stream
		s, args := submitDuringFailover(t, 8000, to, stream, tc.ids, nodes.Master(slot), func() { tc.fail(slot) })
		require.EqualValues(t, 8000, s.Answered)
		require.Zero(t, *s.Lost)
		require.Equal(t, 8000, nodes.Master(slot).Int("XLEN", stream))
		s = submitAndVerify(t, args...)
		require.Equal(t, []int64{8000, 0, 0}, []int64{s.Earlier, s.Accepted, *s.Lost})
	}
}

func TestUnreplicatedJobsAreReportedLostAndCanBeResubmitted(t *testing.T) {
	nodes := testserver.StartCluster(t)
	stream, slot := inShard(0)
	master := nodes.Master(slot)
	const window = 500 // jobs in flight at the kill are replayed, so only earlier jobs are lost
	s, args := submitDuringFailover(t, 8000, "redis://"+master.Addr()+"?stream="+stream, stream, true, master, func() {
		nodes.Replica(master).Text("CONFIG", "SET", "masterauth", "wrong") // keeps the replica from reconnecting
		master.Text("CLIENT", "KILL", "TYPE", "replica")
		awaitLength(t, master, stream, master.Int("XLEN", stream)+100+window)
		master.Kill9()
	}, "--window", fmt.Sprint(window), "--idempotent=false")
	lost := *s.Lost
	require.EqualValues(t, 8000, s.Once)
	require.GreaterOrEqual(t, lost, int64(100))
	require.EqualValues(t, 8000-lost, nodes.Master(slot).Int("XLEN", stream))

	args[2] += "&addr=" + nodes.Nodes[1].Addr() // the URL's first address is the killed master
	s = submitAndVerify(t, args...)
	require.Equal(t, []int64{8000, lost}, []int64{s.Earlier, *s.Lost})
	s = submitAndVerify(t, args[:len(args)-2]...)
	require.Equal(t, []int64{8000, 8000 - lost, 0}, []int64{s.Once, s.Known, *s.Lost})
	require.Equal(t, 8000, nodes.Master(slot).Int("XLEN", stream))

	stream, slot = inShard(1) // repeat with jobs that have no IDs
	master = nodes.Master(slot)
	s, _ = submitDuringFailover(t, 8000, "redis://"+master.Addr()+"?stream="+stream, stream, false, master, master.Kill9, "--idempotent=false")
	require.EqualValues(t, s.Answered-*s.Lost+s.Verify.Landed, nodes.Master(slot).Int("XLEN", stream))
}

func TestSubmitFollowsSentinelFailover(t *testing.T) {
	watched := testserver.StartSentinel(t)
	to := "redis://" + watched.Addrs()[0] + "?master_name=" + testserver.PrimaryName + "&stream=in"
	for _, addr := range watched.Addrs()[1:] {
		to += "&addr=" + addr
	}
	n := tally.Count(1600, 8000)
	s, _ := submitDuringFailover(t, n, to, "in", true, watched.Nodes[0], watched.Nodes[0].Kill9)
	require.EqualValues(t, n, s.Once)
	primary, _ := watched.AwaitPrimary(nil)
	require.EqualValues(t, int64(n)-*s.Lost, primary.Int("XLEN", "in"))
}

func TestJobsWaitForDeadServerAndAreCountedPerTarget(t *testing.T) {
	durable := testserver.RedisOptions{Args: []string{"--appendonly", "yes", "--appendfsync", "always"}}
	alive, dies := testserver.StartRedis(t, durable), testserver.StartRedis(t, durable)
	n := tally.Count(1600, 8000)
	args := []string{"submit", "--json", "--verify", "--rate", fmt.Sprint(n / 2), "--window", fmt.Sprint(n / 2),
		"--to", "redis://" + alive.Addr(), "--to", "redis://" + dies.Addr(), bigFile(t, n, true)}
	during := func(fail func(), args ...string) (s summary) {
		ended := make(chan struct{})
		go func() {
			defer close(ended)
			_, out, _ := jobsub("", args...)
			assert.NoError(t, json.Unmarshal([]byte(out), &s))
		}()
		awaitLength(t, dies, "jobs", n/8)
		fail()
		<-ended
		return s
	}
	s := during(func() { dies.Kill9(); dies.Restart() }, args...)
	require.Empty(t, s.Error)
	require.Equal(t, []int64{int64(n), 0, 0}, []int64{s.Once, *s.Lost, *s.Duplicated})
	require.Equal(t, n, alive.Int("XLEN", "jobs")+dies.Int("XLEN", "jobs"))

	dies.Text("FLUSHALL")
	s = during(dies.Kill9, append(args, "--max-outage", testserver.ShortTimeout.String())...)
	require.Contains(t, s.Error, dies.Addr())
	require.Zero(t, s.Targets[0].NotSent+s.Targets[0].Maybe)
	require.Equal(t, "redis://"+dies.Addr()+"/0?stream=jobs", s.Targets[1].Name)
	require.Positive(t, s.Targets[1].NotSent)
}
