package queueset

import (
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/faults/tally"
	"github.com/fdengine/fullduplex/internal/testrig/process"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
)

// run is a deployment with two producers and two workers.
type run struct {
	t      *testing.T
	rng    *rand.Rand
	ledger *ledger

	// The deployment sets these.
	route  route
	nodes  []*testserver.Redis // all that hold data
	faults []fault

	producers, workers crew
	children           uint64 // how many were started
}

// fault is an event after which all servers and children run again.
type fault struct {
	name   string
	inject func()
}

// crew is the children of one role.
type crew struct {
	run       *run
	producers bool
	members   [2]*process.Process // nil for one that the test has ended
}

func newRun(t *testing.T, rng *rand.Rand) *run {
	r := &run{t: t, rng: rng, ledger: newLedger(t)}
	r.producers, r.workers = crew{run: r, producers: true}, crew{run: r}
	return r
}

func (c *crew) start(i int) {
	r := c.run
	r.children++
	self, err := os.Executable()
	require.NoError(r.t, err)
	role, err := json.Marshal(child{Route: r.route, Producer: c.producers, Number: r.children})
	require.NoError(r.t, err)

	cmd := exec.Command(self, "-child", string(role), "-faults.seed", fmt.Sprint(tally.Seed()))
	cmd.Env, cmd.Stdout = append(os.Environ(), "GORACE=atexit_sleep_ms=0 halt_on_error=1"), r.ledger.writer
	p, err := process.Start(cmd, filepath.Join(r.t.TempDir(), "log"))
	require.NoError(r.t, err)
	r.t.Cleanup(func() {
		if r.t.Failed() && p == c.members[i] {
			output := p.Output()
			r.t.Logf("the end of the log of %s:\n%s", role, output[max(len(output)-3000, 0):])
		}
		p.Kill()
	})

	c.members[i] = p
	require.Eventually(r.t, func() bool { return strings.Contains(p.Output(), ready) }, process.Timeout, 5*time.Millisecond)
}

// requireRunning fails if a child has exited by itself.
func (c *crew) requireRunning() {
	for _, p := range c.members {
		if p != nil && !p.Running() {
			status, _ := p.Wait(c.run.t.Context())
			c.run.t.Fatalf("a child has exited with status %d:\n%s", status, p.Output())
		}
	}
}

// end ends a child by SIGKILL or SIGTERM.
func (c *crew) end(i int, kill bool) {
	c.requireRunning()
	t, p := c.run.t, c.members[i]
	c.members[i] = nil
	if kill {
		p.Kill()
	} else {
		require.NoError(t, p.Terminate(t.Context()), p.Output())
	}
}

func (c *crew) startAll() {
	for i := range c.members {
		c.start(i)
	}
}

// endAll kills one child, and stops the other.
func (c *crew) endAll() {
	killed := c.run.rng.IntN(len(c.members))
	for i := range c.members {
		c.end(i, i == killed)
	}
}

// replace kills a child, and starts another.
func (c *crew) replace() {
	i := c.run.rng.IntN(len(c.members))
	c.end(i, true)
	c.start(i)
}

// await waits until missing returns "". Unlike require.Eventually, it stays on the test's goroutine.
func (r *run) await(missing func() string) {
	r.t.Helper()
	for deadline := time.Now().Add(2 * process.Timeout); ; time.Sleep(100 * time.Millisecond) {
		r.ledger.update()
		what := missing()
		if what == "" {
			return
		}
		r.producers.requireRunning()
		r.workers.requireRunning()
		require.True(r.t, time.Now().Before(deadline), what)
	}
}

func allSteadyQueues() (queues []string) {
	for i := range steadyQueues {
		queues = append(queues, steadyQueue(i))
	}
	return queues
}

// awaitNewJobs waits until each queue has n jobs with those events that were added after the call.
func (r *run) awaitNewJobs(queues []string, n int, events ...string) {
	r.t.Helper()
	since := time.Now()
	r.await(func() string {
		counts := r.ledger.countSince(since, events...)
		if i := slices.IndexFunc(queues, func(queue string) bool { return counts[queue] < n }); i >= 0 {
			return fmt.Sprintf("%s has too few new jobs that are %v: %v; acknowledged: %v", queues[i], events, counts, r.ledger.countSince(since, acked))
		}
		return ""
	})
}

// awaitProgress waits until each steady queue has taken and run a new job.
func (r *run) awaitProgress() {
	r.t.Helper()
	r.awaitNewJobs(allSteadyQueues(), 1, acked, done)
}

// awaitAcknowledged waits until each acknowledged job has succeeded, unless it is rejected.
func (r *run) awaitAcknowledged() {
	r.t.Helper()
	r.await(func() string {
		if job := r.ledger.unfinished(); job != nil {
			return fmt.Sprintf("an acknowledged job has not run: %+v; %s", *job, r.describe(job.queue))
		}
		return ""
	})
}

// injectFaults runs the load under the faults, each once in a random order for each round.
func (r *run) injectFaults(rounds int) {
	begun := time.Now()
	r.workers.startAll()
	r.producers.startAll()

	for range rounds {
		for _, i := range r.rng.Perm(len(r.faults)) {
			r.awaitProgress()
			r.t.Logf("%5.1f s: %s", time.Since(begun).Seconds(), r.faults[i].name)
			r.faults[i].inject()
		}
	}

	r.awaitProgress()
	r.t.Logf("%5.1f s: the end of the load", time.Since(begun).Seconds())
	r.producers.endAll()
	r.skipRoutineDelay()
	r.awaitEmptyQueues()
	for i := range r.workers.members {
		r.workers.end(i, false)
	}
}
