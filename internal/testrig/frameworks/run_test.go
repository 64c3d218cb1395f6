package frameworks

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

const (
	// stallTimeout bounds a wait without progress. It exceeds RQ's longest reconnect backoff, 60 s.
	stallTimeout = 75 * time.Second
	interval     = 50 * time.Millisecond // between polls, and between enqueued jobs during the fault

	busyQueue, idleQueue = "busy", "idle"
)

// run is one execution of a framework under a fault, either direct or through the proxy.
type run struct {
	t          *testing.T
	framework  framework
	dir        string // the programs' working directory
	servers    *servers
	producer   *producer
	workers    []*worker
	goroutines sync.WaitGroup
	out        *outcome
}

func (r *run) execute() {
	r.t.Cleanup(r.goroutines.Wait)
	defer r.remove("hold")
	r.create("ran")
	r.producer = r.startProducer()
	for _, queue := range []string{busyQueue, idleQueue} {
		r.workers = append(r.workers, r.startWorker(queue))
		require.True(r.t, r.producer.add(queue), "the first add failed")
	}
	require.True(r.t, r.await(func() bool { return len(r.ran()) == 2 }), "the workers did not start")

	r.create("hold")
	require.Zero(r.t, r.producer.addMany(busyQueue, *jobs/2), "adds failed before the fault")
	r.remove("hold")
	require.True(r.t, r.await(func() bool { return len(r.ran()) >= *jobs/4 }), "the backlog did not run")

	e := evidence{poppers: r.framework.poppers, failover: r.servers.fault.failover}
	if r.servers.fault != (fault{}) {
		e.crashed = r.injectFault()
		r.awaitProducer()
	}
	r.out.lateErrors = r.producer.addMany(busyQueue, *jobs-*jobs/2) + r.producer.addMany(idleQueue, 4)
	r.out.confirmed, r.out.errors = len(r.producer.confirmed), r.producer.failed

	e.final = readHistory(r.t, r.servers.primary)
	r.await(func() bool {
		r.replaceExitedWorkers()
		e.unacked, e.ran = r.unacked(), r.ran()
		r.out.tally = e.classify(r.producer.confirmed)
		return len(r.out.lost) == 0
	})
	r.out.complete = true
}

// injectFault crashes and restores the primary while the producer adds jobs. It returns the
// primary's history up to the crash.
func (r *run) injectFault() history {
	ctx, stop := context.WithCancel(r.t.Context())
	var adding sync.WaitGroup
	defer adding.Wait()
	defer stop()
	adding.Go(func() {
		for ; ctx.Err() == nil; time.Sleep(interval) {
			r.producer.add(busyQueue)
		}
	})
	if r.framework.crashInJob {
		r.remove("held")
		r.create("hold")
		require.True(r.t, poll(func() bool {
			_, err := os.Stat(r.path("held"))
			return err == nil
		}), "the busy worker started no job")
	}
	require.True(r.t, poll(func() bool {
		return !strings.Contains(r.servers.primary.Text("INFO", "clients"), "\nblocked_clients:0")
	}), "the idle worker is not in a blocking command")
	crashed := r.servers.crash()
	r.remove("hold")
	r.servers.restore()
	return crashed
}

// awaitProducer gives the producer time to replace its broken connections. It does not report a
// producer that fails to recover, because the later attempts to enqueue jobs will.
func (r *run) awaitProducer() {
	streak := 0
	poll(func() bool {
		streak++
		if !r.producer.add(busyQueue) {
			streak = 0
		}
		return streak == 10
	})
}

func (r *run) replaceExitedWorkers() {
	for i, w := range r.workers {
		if w.exited.Load() {
			r.out.exits++
			if w.queue == idleQueue {
				r.out.idleExits++
			}
			r.workers[i] = r.startWorker(w.queue)
		}
	}
}

// poll reports whether done became true within [stallTimeout].
func poll(done func() bool) bool {
	for start := time.Now(); !done(); time.Sleep(interval) {
		if time.Since(start) > stallTimeout {
			return false
		}
	}
	return true
}

// await is like poll, but keeps waiting as long as new jobs run.
func (r *run) await(done func() bool) bool {
	for count, progress := 0, time.Now(); !done(); time.Sleep(2 * interval) {
		if n := len(r.ran()); n > count {
			count, progress = n, time.Now()
		} else if time.Since(progress) > stallTimeout {
			return false
		}
	}
	return true
}

// ran returns the number of executions of each job.
func (r *run) ran() map[string]int {
	text, err := os.ReadFile(r.path("ran"))
	require.NoError(r.t, err)
	counts := map[string]int{}
	for line := range strings.Lines(string(text)) {
		if id, whole := strings.CutSuffix(line, "\n"); whole {
			counts[id]++
		}
	}
	return counts
}

func (r *run) unacked() []string {
	if r.framework.unackedHash == "" {
		return nil
	}
	messages, err := r.servers.primary.Do("HVALS", r.framework.unackedHash)
	require.NoError(r.t, err)
	return jobID.FindAllString(fmt.Sprint(messages), -1)
}

func (r *run) path(name string) string { return filepath.Join(r.dir, name) }
func (r *run) create(name string)      { require.NoError(r.t, os.WriteFile(r.path(name), nil, 0o600)) }
func (r *run) remove(name string)      { require.NoError(r.t, os.RemoveAll(r.path(name))) }
