package soak

import (
	"context"
	"flag"
	"fmt"
	"runtime"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/faults/tally"
)

var onlyRound = flag.Uint64("soak.round", 0, "run this round only; 0 = all")

// heapSlack is the allowed heap growth over a round, in bytes. It covers the blocks that the
// engine's log keeps for reuse, and memory held by the runtime and the testing package.
const heapSlack = 6 << 20

func TestOutcomesMatchServerDataUnderFaults(t *testing.T) {
	rounds := tally.Count(1, 22)
	for round := uint64(1); round <= uint64(rounds); round++ {
		if *onlyRound != 0 && round != *onlyRound {
			continue
		}
		if !t.Run(fmt.Sprintf("round %d of seed %d", round, tally.Seed()), func(t *testing.T) { oneRound(t, round) }) {
			return
		}
	}
}

// oneRound starts the servers and the load, injects the round's faults, and verifies the outcomes.
func oneRound(t *testing.T, round uint64) {
	rng := tally.Rand(round << 16)
	r := newRig(t, rng)
	plan := choose(rng, len(kinds), r.timeout)
	t.Logf("plan: %v", plan)
	r.warm()
	goroutines, heap := runtime.NumGoroutine(), heapInUse()

	r.start(round)
	defer r.stopLoad()
	for _, p := range plan {
		r.answers(p.site, p.after)
		p.do(r)
	}
	for site := range sites {
		r.answers(site, 200)
	}
	r.stopLoad()

	// A call can return before the engine's reader goroutine has counted it in Stats.
	r.until("all accepted commands to be counted as settled", func() bool {
		even := func(s fdengine.Stats) bool { return s.Accepted == s.Settled && s.QueueCommands == 0 }
		return even(r.redis.Stats().Engine) && even(r.tube.Usage().Engine)
	})
	stats, usage := r.redis.Stats(), r.tube.Usage()
	r.disconnectClients()
	wrongs := r.judge()
	told := r.sums()
	r.forget()
	for _, err := range wrongs {
		t.Error(err)
	}
	t.Logf("told: answered=%d refused=%d maybe=%d notSent=%d withdrawn=%d; redis sessions=%d replays=%d; beanstalkd sessions=%d replays=%d",
		told[answered], told[refused], told[maybe], told[notSent], told[withdrawn],
		stats.Engine.Sessions, stats.Engine.Replays, usage.Engine.Sessions, usage.Engine.Replays)

	// The clients must reconnect without having leaked goroutines or memory.
	r.warm()
	r.until(fmt.Sprintf("the number of goroutines to be %d again", goroutines), func() bool { return runtime.NumGoroutine() <= goroutines })
	if now := heapInUse(); now > heap+heapSlack {
		t.Errorf("the heap was %d KiB and is %d KiB", heap>>10, now>>10)
	}
	ctx, cancel := context.WithTimeout(context.Background(), liveness)
	defer cancel()
	_, err := r.redis.Shutdown(ctx)
	require.NoError(t, err)
	_, err = r.tube.Shutdown(ctx)
	require.NoError(t, err)
	<-r.redis.Done()
	<-r.tube.Done()
	require.Zero(t, r.redis.Stats().Pool.Open+r.tube.Usage().Pool.Open)
}

// stopLoad stops all callers and waits for them to return.
func (r *rig) stopLoad() {
	if r.running() {
		close(r.stop)
	}
	ended := make(chan struct{})
	go func() {
		r.wg.Wait()
		close(ended)
	}()
	select {
	case <-ended:
	case <-time.After(liveness):
		r.hang("the callers to end")
	}
}

// forget drops the recorded outcomes, so that the heap check does not count them as client memory.
func (r *rig) forget() {
	r.counters = nil
	r.cells = nil
	r.entries = nil
	r.lists = nil
	r.jobs = nil
}

// heapInUse returns the size of the live heap in bytes.
func heapInUse() uint64 {
	runtime.GC()
	runtime.GC() // a second cycle frees objects held by finalizers and sync.Pools
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return m.HeapAlloc
}
