package streamworker

import (
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/faults/tally"
	"github.com/fdengine/fullduplex/internal/testrig/process"
	"github.com/fdengine/fullduplex/internal/testrig/relay"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
)

const faultTTR = time.Second

var faultFlags = []string{"-child.ttr", faultTTR.String(), "-child.stop", "10ms"}

// run is three worker processes and their jobs.
type run struct {
	t       *testing.T
	rng     *rand.Rand
	primary *testserver.Redis
	flags   []string
	ledger  *os.File
	workers [3]*process.Process
	jobs    map[string]*history
}

func newRun(t *testing.T, rng *rand.Rand, primary *testserver.Redis, addrs []string, flags ...string) *run {
	ledger, err := os.OpenFile(filepath.Join(t.TempDir(), "ledger"), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	require.NoError(t, err)
	t.Cleanup(func() { _ = ledger.Close() })
	flags = append([]string{"-child.addrs", strings.Join(addrs, ",")}, flags...)
	r := &run{t: t, rng: rng, primary: primary, flags: flags, ledger: ledger, jobs: map[string]*history{}}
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
		id := fmt.Sprint(len(r.jobs)+1, "-0")
		_, err := w.Do("XADD", stream, id, "kind", kind, "takes", time.Duration(r.rng.Int64N(int64(limit))).String())
		require.NoError(r.t, err)
		r.jobs[id] = &history{kind: kind}
	}
}

func (r *run) addMixed() {
	r.add(1, healthy, 2*faultTTR)
	for _, kind := range []string{flaky, broken, rejected} {
		r.add(2, kind, 50*time.Millisecond)
	}
	r.add(150, healthy, 80*time.Millisecond)
}

// pause spaces the faults.
func (r *run) pause() { time.Sleep(time.Duration(r.rng.IntN(1000)) * time.Millisecond) }

// finish lets the workers drain the stream, stops them and audits the run.
func (r *run) finish() {
	require.Eventually(r.t, func() bool { return r.primary.Int("XLEN", stream) == 0 }, process.Timeout, 50*time.Millisecond)
	for i := range r.workers {
		r.end(i, false)
	}
	pending, err := r.primary.Do("XPENDING", stream, group, "-", "+", "10")
	require.NoError(r.t, err)
	require.Empty(r.t, pending)
	r.audit()
}

func TestEachJobStartsOnceWithoutFaults(t *testing.T) {
	t.Parallel()
	s := testserver.StartRedis(t, testserver.RedisOptions{})
	r := newRun(t, tally.Rand(1), s, []string{s.Addr()})
	for range tally.Count(3, 20) {
		r.add(5, rejected, time.Millisecond)
		r.add(300, healthy, 20*time.Millisecond)
		r.replace(false) // a deploy that lets its jobs finish is no fault
	}
	r.finish()
	for id, job := range r.jobs {
		require.Equal(t, 1, job.starts, "job %s", id)
	}
}

func TestKillsAndCutsLoseNoJob(t *testing.T) {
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
	r := newRun(t, tally.Rand(2), s, []string{link.Addr()}, faultFlags...)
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
	r := newRun(t, tally.Rand(3), c.Master(slot), c.Addrs(), faultFlags...)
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
