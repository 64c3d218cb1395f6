package queueset

import (
	"sync"
	"testing"
	"time"

	"github.com/fdengine/fullduplex/internal/testrig/faults/tally"
)

// The deployments run at once, since they mostly wait.
func TestFaults(t *testing.T) {
	var running sync.WaitGroup
	defer running.Wait()
	for i, d := range []struct {
		name        string
		start       func(*run)
		short, full int // rounds of faults
	}{
		{"server", (*run).startServer, 1, 6},
		{"sentinel", (*run).startSentinel, 1, 2},
		{"cluster", (*run).startCluster, 1, 3},
		{"dead shards", (*run).startShards, 1, 2},
		{"fdproxy", (*run).startProxiedServer, 1, 4},
		{"fdproxy to sentinel", (*run).startProxiedSentinel, 0, 2},
	} {
		rounds := tally.Count(d.short, d.full)
		if rounds == 0 {
			continue
		}

		running.Go(func() {
			t.Run(d.name, func(t *testing.T) {
				r := newRun(t, tally.Rand(uint64(i)))
				d.start(r)
				r.injectFaults(rounds)
				r.audit()
			})
		})
	}
}

func (r *run) addFault(name string, inject func()) { r.faults = append(r.faults, fault{name, inject}) }

// addCommonFaults adds those that suit every deployment.
func (r *run) addCommonFaults() {
	r.addFault("killed children", r.killChildren)
	r.addFault("closed connections", r.closeConnections)
	r.addFault("full servers", r.fillServers)
	r.addFault("a deleted set", r.deleteSet)
	r.addFault("an operator", r.operate)
}

// pause spaces the steps of a fault.
func (r *run) pause() { time.Sleep(time.Duration(r.rng.IntN(200)) * time.Millisecond) }

func (r *run) killChildren() {
	for range 3 {
		r.producers.replace()
		r.pause()
		r.workers.replace()
		r.pause()
	}
}

func (r *run) closeConnections() {
	for range 3 {
		for _, n := range r.primaries() {
			n.Text("CLIENT", "KILL", "TYPE", "normal")
		}
		r.pause()
	}
}

// fillServers leaves new workers a backlog, with queues that have no group yet. Only dead letters need memory,
// so all other jobs must finish.
func (r *run) fillServers() {
	limit := func(bytes string) {
		for _, n := range r.nodes {
			n.Text("CONFIG", "SET", "maxmemory", bytes)
		}
	}

	r.workers.endAll()
	r.awaitNewJobs(allSteadyQueues(), 3, acked)
	r.skipRoutineDelay()
	limit("1")
	r.workers.startAll()
	r.awaitAcknowledged()
	limit("0")
}

// deleteSet first ends the producers, which would announce the steady queues again. Some jobs are scheduled by then.
func (r *run) deleteSet() {
	r.producers.endAll()
	keys := []string{namesKey, wakeupsKey, scannedKey}
	r.write(append([]string{"DEL"}, keys[:1+r.rng.IntN(len(keys))]...)...)
	r.awaitEmptyQueues()
	r.producers.startAll()
}
