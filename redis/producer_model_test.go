package redis

import (
	"bytes"
	"cmp"
	"context"
	"flag"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/batchhook"
)

var (
	producerSeed   = flag.Uint64("producer.seed", 1, "the first seed of the producer's model test")
	producerSeeds  = flag.Int("producer.seeds", 0, "how many seeds to run (default 1, or 3 with -redis.full)")
	producerRounds = flag.Int("producer.rounds", 0, "rounds of jobs per seed (default 30, or 80 with -redis.full)")
)

// Under any faults, no job is duplicated, and no job that was reported as not added exists. A job
// that was reported as added is missing only after the server's data was rolled back. Lost replies
// and delayed copies of requests alone cause no error.
func TestProducerModel(t *testing.T) { runProducerModel(t, false) }

func TestProducerModelInParts(t *testing.T) { runProducerModel(t, true) }

func runProducerModel(t *testing.T, inParts bool) {
	rounds := cmp.Or(*producerRounds, sized(30, 80))
	eachForm(t, func(t *testing.T, r *producerRig) {
		for seed := *producerSeed; seed < *producerSeed+uint64(cmp.Or(*producerSeeds, sized(1, 3))); seed++ {
			r.do("FLUSHALL")
			r.reopen(ProducerOptions{})
			m := &producerModel{producerRig: r, rng: rand.New(rand.NewPCG(seed, 0)), rolledBack: map[string]bool{}}
			m.logf("seed %d", seed)
			m.restore = func() { m.do("FLUSHALL") }
			if inParts {
				m.tracer = &partsTracer{partJobs: 1}
				batchhook.Trace(r, m.tracer)
				require.NoError(t, r.Check(bg))
			}
			r.intercept(m.interceptRequest)
			for range rounds {
				m.round()
			}
			for len(m.late) > 0 {
				m.deliverLate()
			}
			m.verify()
			if inParts {
				require.Greater(t, m.followers, rounds/2, "too few batches had several parts")
			} else {
				require.Zero(t, m.followers, "only jobsub uses parts")
			}
		}
	})
}

// producerModel injects faults between a producer and its server, and tracks which errors and
// losses they justify. The test submits jobs in rounds. Faults happen between rounds or just before
// the client writes a request, so the server never runs anything else meanwhile.
type producerModel struct {
	*producerRig
	lock sync.Mutex // guards the fields below while jobs are in flight
	rng  *rand.Rand
	log  []string

	tracer    *partsTracer // nil unless each job is a part
	followers int          // number of writes that contained a lane.Follower

	jobs       []string
	outcomes   []error
	rolledBack map[string]bool
	late       []producerRequest
	restore    func() // rolls the server back to its last snapshot

	faults    int    // number of faults still to inject in the current round of jobs
	cancel    func() // cancels the last job of the current round of jobs
	disturbed bool   // a fault that may fail a job was injected in the current round of jobs
	suspect   bool   // the producer's deduplication key may be gone
}

func (m *producerModel) logf(format string, args ...any) {
	m.log = append(m.log, fmt.Sprintf(format, args...))
}

func (m *producerModel) history() string { return strings.Join(m.log, "\n") }

// round submits a few jobs, the last one with a context, and waits until the producer is idle.
func (m *producerModel) round() {
	ctx, cancel := context.WithCancel(bg)
	defer cancel()
	m.lock.Lock()
	first, n := len(m.jobs), 1+m.rng.IntN(3)
	m.faults = m.rng.IntN(5)
	m.cancel = cancel
	m.disturbed = false
	calm := m.faults == 0
	if !calm && m.rng.IntN(2) == 0 {
		m.injectFault(nil)
	}
	m.lock.Unlock()

	if m.tracer != nil {
		n += 3
	}
	outcomes := make([]error, n)
	for i := range n {
		job := fmt.Sprintf("job%04d", first+i)
		m.jobs = append(m.jobs, job)
		if i == n-1 {
			_, outcomes[i] = m.push(ctx, job)
		} else {
			require.NoError(m.t, m.async(job, func(err error) { outcomes[i] = err }))
		}
	}
	m.awaitIdle()

	m.lock.Lock()
	defer m.lock.Unlock()
	m.outcomes = append(m.outcomes, outcomes...)
	for i, err := range outcomes {
		m.logf("%s: %v", m.jobs[first+i], err)
		if err != nil && (calm || !m.disturbed && !m.suspect) {
			m.t.Fatalf("%s failed: %v\n%s", m.jobs[first+i], err, m.history())
		}
	}
	if m.disturbed {
		m.heal()
	} else if outcomes[n-1] == nil {
		m.suspect = false
	}
	if m.rng.IntN(3) == 0 {
		m.takeSnapshot()
	}
}

// interceptRequest is called before each request of the producer is written. It randomly passes the
// request through, loses its reply or delays it, and may inject further faults.
func (m *producerModel) interceptRequest(w producerRequest) (cut bool) {
	m.lock.Lock()
	defer m.lock.Unlock()
	if bytes.Contains(w.raw, []byte("'early'")) {
		m.followers++
	}
	if m.faults == 0 {
		return false
	}
	m.faults--
	switch m.rng.IntN(5) {
	case 0, 1:
		m.logf("the reply to a %s request is lost", w.kind)
		m.deliver(w)
		cut = true
	case 2, 3:
		m.logf("a %s request is delayed", w.kind)
		m.late, cut = append(m.late, w), true
	}
	for m.rng.IntN(5) < 2 {
		m.injectFault(w.raw)
	}
	return cut
}

// injectFault injects a random fault: it changes the server's state or cancels a job. The sending
// argument is the request that awaits its reply, if any.
func (m *producerModel) injectFault(sending []byte) {
	fault := m.rng.IntN(12)
	if fault < 4 {
		m.deliverLate()
		return
	}
	m.disturbed = true
	switch fault {
	case 4:
		m.logf("the lanes are evicted")
		m.evict()
		m.suspect = true
	case 6:
		m.logf("maxmemory is reached")
		m.do("CONFIG", "SET", "maxmemory", "1")
	case 7:
		m.logf("the last job is canceled")
		m.cancel()
	case 8:
		m.rollBack(sending)
		m.suspect = true
	case 9:
		m.heal()
	default:
		rights := []string{"-set", "-set", "-set", "-set", "-get", "-pexpire", "-eval", "-evalsha", "-eval -evalsha", "-rpush -lpush -xadd", "-ltrim", "-llen"}
		revoked := rights[m.rng.IntN(len(rights))]
		m.logf("ACL %s", revoked)
		m.do(append([]string{"ACL", "SETUSER", "app"}, strings.Fields(revoked)...)...)
	}
}

func (m *producerModel) heal() {
	m.logf("memory and rights are restored")
	m.do("CONFIG", "SET", "maxmemory", "0")
	m.do("ACL", "SETUSER", "app", "+@all")
	m.sender.fastRefused.Store(nil) // let the producer try transactions again, as it would after a minute
}

func (m *producerModel) deliverLate() {
	if len(m.late) == 0 {
		return
	}
	i := max(m.rng.IntN(len(m.late)), m.rng.IntN(len(m.late))) // favors recent requests, which are more likely to expose a bug
	m.logf("a delayed %s request arrives", m.late[i].kind)
	m.deliver(m.late[i])
	m.late = slices.Delete(m.late, i, i+1)
}

func (m *producerModel) takeSnapshot() {
	m.logf("a replica has everything so far")
	m.restore = m.snapshot()
}

// rollBack restores the snapshot, like a failover to a lagging replica. It records the removed jobs
// as permitted losses, except those in the request that awaits its reply (the sending argument).
func (m *producerModel) rollBack(sending []byte) {
	m.logf("the server is rolled back")
	before := m.stored()
	m.do("CONFIG", "SET", "maxmemory", "0")
	m.restore()
	after := m.stored()
	for _, job := range before {
		if !slices.Contains(after, job) && !bytes.Contains(sending, []byte(job)) {
			m.rolledBack[job] = true
		}
	}
}

func (m *producerModel) verify() {
	stored := m.stored()
	count := map[string]int{}
	for _, job := range stored {
		count[job]++
	}
	succeeded := map[string]bool{}
	for i, job := range m.jobs {
		switch err := m.outcomes[i]; {
		case count[job] > 1:
			m.t.Fatalf("%s is duplicated\n%s", job, m.history())
		case err == nil && count[job] == 0 && !m.rolledBack[job]:
			m.t.Fatalf("%s succeeded and is missing\n%s", job, m.history())
		case err != nil && fdengine.FateOf(err) != fdengine.MaybeExecuted && count[job] > 0:
			m.t.Fatalf("%s exists after %v\n%s", job, err, m.history())
		default:
			succeeded[job] = err == nil && !m.rolledBack[job]
		}
	}
	stored = slices.DeleteFunc(stored, func(job string) bool { return !succeeded[job] })
	require.True(m.t, slices.IsSorted(stored), "out of order: %v\n%s", stored, m.history())
	stats := m.Stats()
	require.Zero(m.t, stats.QueueJobs+stats.QueueBytes)
	m.t.Logf("%+v", stats)
}
