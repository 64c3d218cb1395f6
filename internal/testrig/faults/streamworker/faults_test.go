package streamworker

import (
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/faults/tally"
	"github.com/fdengine/fullduplex/internal/testrig/process"
	"github.com/fdengine/fullduplex/internal/testrig/relay"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
	"github.com/fdengine/fullduplex/redis"
)

const faultTTR = time.Second

const withMaxPause = "-child.pause=1h"

var (
	faultFlags   = []string{"-child.ttr", faultTTR.String(), "-child.stop", "10ms"}
	parkingFlags = append([]string{withMaxPause}, faultFlags...)
)

// run is three worker processes and their jobs.
type run struct {
	t       *testing.T
	rng     *rand.Rand
	primary *testserver.Redis
	queue   redis.StreamWorker // for Status and Cancel
	flags   []string
	ledger  *os.File
	workers [3]*process.Process
	jobs    map[string]*history

	losesReplies bool // the faults cut connections of workers that go on running
}

func newRun(t *testing.T, rng *rand.Rand, primary *testserver.Redis, addrs []string, flags ...string) *run {
	ledger, err := os.OpenFile(filepath.Join(t.TempDir(), "ledger"), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	require.NoError(t, err)
	t.Cleanup(func() { _ = ledger.Close() })
	flags = append([]string{"-child.addrs", strings.Join(addrs, ",")}, flags...)
	r := &run{t: t, rng: rng, primary: primary, flags: flags, ledger: ledger, jobs: map[string]*history{}}

	c, err := connect(addrs, redis.Options{})
	require.NoError(t, err)
	t.Cleanup(func() { _ = c.Close(); <-c.Done() })
	r.queue = redis.StreamWorker{Client: c, Options: redis.StreamOptions{Stream: stream, Group: group}, Delete: true}

	for i := range r.workers {
		r.start(i)
	}
	return r
}

func (r *run) start(i int) {
	self, err := os.Executable()
	require.NoError(r.t, err)
	cmd := exec.Command(self, r.flags...)
	cmd.Env, cmd.Stdout = append(os.Environ(), "GORACE=atexit_sleep_ms=0 halt_on_error=1"), r.ledger
	p, err := process.Start(cmd, filepath.Join(r.t.TempDir(), "log"))
	require.NoError(r.t, err)
	r.t.Cleanup(p.Kill)
	require.Eventually(r.t, func() bool { return strings.Contains(p.Output(), ready) }, process.Timeout, 5*time.Millisecond)
	r.workers[i] = p
}

// end ends a worker, which must still be running, by SIGKILL or SIGTERM.
func (r *run) end(i int, kill bool) {
	p := r.workers[i]
	require.True(r.t, p.Running(), p.Output())
	if kill {
		p.Kill()
	} else {
		require.NoError(r.t, p.Terminate(r.t.Context()), p.Output())
	}
}

func (r *run) replace(kill bool) {
	i := r.rng.IntN(len(r.workers))
	r.end(i, kill)
	r.start(i)
}

// add adds n jobs, each of which takes a random time below limit.
func (r *run) add(n int, kind string, limit time.Duration) {
	w := r.primary.Witness()
	defer w.Close()
	for range n {
		id := r.newJob(kind)
		takes := time.Duration(r.rng.Int64N(int64(limit)))
		_, err := w.Do("XADD", stream, id, "kind", kind, "takes", takes.String(), "added", time.Now().Format(time.RFC3339Nano))
		require.NoError(r.t, err)
	}
}

// newJob enters a job in the ledger.
func (r *run) newJob(kind string) (id string) {
	id = fmt.Sprint(len(r.jobs)+1, "-0")
	r.jobs[id] = &history{id: id, kind: kind}
	return id
}

func (r *run) addPausing() {
	for _, kind := range []string{scheduled, postponed, distant} {
		r.add(5, kind, 50*time.Millisecond)
	}
}

func (r *run) addMixed() {
	if slices.Contains(r.flags, withMaxPause) {
		r.noteParked()
		r.addPausing()
	}
	r.add(1, healthy, 2*faultTTR)
	for _, kind := range []string{flaky, broken, rejected} {
		r.add(2, kind, 50*time.Millisecond)
	}
	r.cancelAtRandom(2, 7)        // these last, however slowly the others are added
	r.add(1, healthy, 2*faultTTR) // the first long job may be canceled
	r.add(150, healthy, 80*time.Millisecond)
	r.cancelAtRandom(10, 40)
}

// pause spaces the faults.
func (r *run) pause() { time.Sleep(time.Duration(r.rng.IntN(1000)) * time.Millisecond) }

// awaitDrain waits until the stream has only distant jobs that are parked, and jobs of the excused kinds.
func (r *run) awaitDrain(excused ...string) {
	require.Eventually(r.t, func() bool {
		waiting := 0
		for _, job := range r.noteParked() {
			if job.kind == distant {
				waiting++
			}
		}

		entries := r.primary.Int("XLEN", stream) // first, so that a job that leaves meanwhile excuses no other
		for id, job := range r.jobs {
			if slices.Contains(excused, job.kind) && r.primary.Text("XRANGE", stream, id, id) != "[]" {
				waiting++
			}
		}
		return entries <= waiting
	}, process.Timeout, 50*time.Millisecond)
}

// finish lets the workers drain the stream, stops them and audits the run.
func (r *run) finish() {
	r.awaitDrain()
	for i := range r.workers {
		r.end(i, false)
	}
	pending, err := r.primary.Do("XPENDING", stream, group, "-", "+", "10")
	require.NoError(r.t, err)
	require.Empty(r.t, pending)
	r.audit()
}

func TestEachTryStartsOnceWithoutFaults(t *testing.T) {
	t.Parallel()
	s := testserver.StartRedis(t, testserver.RedisOptions{})
	r := newRun(t, tally.Rand(1), s, []string{s.Addr()}, withMaxPause)
	for range tally.Count(3, 20) {
		r.add(5, rejected, time.Millisecond)
		r.add(5, flaky, time.Millisecond)
		r.addPausing()
		r.add(300, healthy, 20*time.Millisecond)
		r.replace(false) // a deploy that lets its jobs finish is no fault
	}
	r.finish()
	for id, job := range r.jobs {
		try, due := 0, int64(0)
		for _, e := range job.events {
			switch e.name {
			case "start":
				try++
				require.Equal(t, try, e.delivery, "job %s: %+v", id, job)
				require.GreaterOrEqual(t, e.at, due, "job %s starts early: %+v", id, job)
			case "snooze":
				try, due = try-1, e.at
			case "retry":
				due = e.at
			}
		}
		want := map[string]int{healthy: 1, rejected: 1, scheduled: 1, flaky: 2, postponed: 2, distant: 0}
		require.Equal(t, want[job.kind], try, "job %s: %+v", id, job)
	}
}

// Only dead letters need memory, so all other jobs must go on.
func TestFullServerLosesNoJob(t *testing.T) {
	t.Parallel()
	s := testserver.StartRedis(t, testserver.RedisOptions{})
	s.Text("XGROUP", "CREATE", stream, group, "0", "MKSTREAM")
	r := newRun(t, tally.Rand(4), s, []string{s.Addr()}, parkingFlags...)
	for round := range tally.Count(1, 8) {
		r.addMixed()
		s.Text("CONFIG", "SET", "maxmemory", "1")
		r.cancelAtRandom(5, 200)
		r.replace(round%2 == 0)
		r.awaitDrain(broken, rejected)
		s.Text("CONFIG", "SET", "maxmemory", "0")
	}
	r.finish()
}

func TestReshardingLosesNoJob(t *testing.T) {
	t.Parallel()
	c := testserver.StartCluster(t, "--cluster-node-timeout", "600000")
	slot := c.Nodes[0].Int("CLUSTER", "KEYSLOT", stream)
	r := newRun(t, tally.Rand(5), c.Master(slot), c.Addrs(), parkingFlags...)
	for range tally.Count(2, 20) {
		r.addMixed()
		r.pause()
		next := c.Nodes[(slices.Index(c.Nodes, r.primary)+1)%3]
		c.MoveSlots(slot, slot, r.primary, next)
		r.primary = next
		c.AwaitHealthy()
	}
	r.finish()
}

func TestKillsAndCutsLoseNoJob(t *testing.T)       { killAndCut(t, faultFlags) }
func TestKillsAndCutsLoseNoParkedJob(t *testing.T) { killAndCut(t, parkingFlags) }

func killAndCut(t *testing.T, flags []string) {
	t.Parallel()
	s := testserver.StartRedis(t, testserver.RedisOptions{})
	var links, cuts atomic.Uint64
	link := relay.Start(t, s.Addr(), relay.Options{Direct: true, OnLink: func(l *relay.Link) {
		rng := tally.Rand(100 + links.Add(1))
		l.SetFilter(relay.Replies, func(_ context.Context, data []byte) []byte {
			if rng.IntN(50) > 0 {
				return data
			}
			cuts.Add(1)
			l.Cut()
			return nil
		})
	}})
	r := newRun(t, tally.Rand(2), s, []string{link.Addr()}, flags...)
	r.losesReplies = true
	for round := range tally.Count(4, 70) {
		r.addMixed()
		r.pause()
		r.replace(round%2 == 0)
	}
	r.finish()
	t.Logf("cuts=%d", cuts.Load())
	require.Positive(t, cuts.Load())
}

func TestClusterFailoversLoseNoJob(t *testing.T) {
	t.Parallel()
	c := testserver.StartCluster(t)
	slot := c.Nodes[0].Int("CLUSTER", "KEYSLOT", stream)
	r := newRun(t, tally.Rand(3), c.Master(slot), c.Addrs(), parkingFlags...)
	r.losesReplies = true
	for range tally.Count(1, 2) {
		for round := range tally.Count(2, 24) { // the full count also keeps the elections apart
			r.addMixed()
			r.pause()
			r.primary.Text("CLIENT", "KILL", "TYPE", "normal")
			r.replace(round%2 == 0)
		}
		// The replica has every job, but may lack the latest deliveries and outcomes.
		r.addMixed()
		old := r.primary
		require.NoError(t, old.Replicated(1))
		old.Kill9()
		r.replace(false)
		r.primary, _ = c.AwaitMaster(slot, old)
		old.Restart()
		c.AwaitHealthy()
	}
	r.finish()
}
