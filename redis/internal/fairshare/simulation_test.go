package fairshare

import (
	"cmp"
	"flag"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

var (
	firstSeed = flag.Uint64("shares.first", 1, "the first seed of each simulation")
	seeds     = flag.Uint64("shares.seeds", 4, "the number of seeds of each simulation")
)

const (
	ms      = time.Millisecond
	instant = 20 * time.Microsecond
	forever = 1000 * time.Hour
)

// tenant is a queue, and what has happened to its jobs.
type tenant struct {
	Queue[*tenant]
	takes time.Duration // about, for each job

	added    []time.Duration // when each waiting job was
	inTurn   bool
	ended    int
	turns    int
	used     time.Duration // slot time
	longest  time.Duration // that a job has waited
	lastEnd  time.Duration
	mostHeld int
}

type event struct {
	at time.Duration
	do func()
}

// simulation is a worker and its server, on a clock of its own.
type simulation struct {
	*testing.T
	Scheduler[*tenant]
	rng     *rand.Rand
	timeout time.Duration // 0 = none

	now       time.Duration
	events    []event // by time
	gathering bool
	tenants   []*tenant
	running   int
	peak      int
}

// simulate runs a test with each seed.
func simulate(t *testing.T, o Options, test func(s *simulation)) {
	for seed := *firstSeed; seed < *firstSeed+*seeds; seed++ {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			s := &simulation{T: t, rng: rand.New(rand.NewPCG(seed, 0))}
			s.Options = o
			s.RoundTrip = time.Duration(200+s.rng.IntN(300)) * time.Microsecond
			test(s)
		})
	}
}

func (s *simulation) time() time.Time { return time.Unix(1e9, 0).Add(s.now) }

func (s *simulation) after(d time.Duration, do func()) {
	at := s.now + d
	i, _ := slices.BinarySearchFunc(s.events, at+1, func(e event, at time.Duration) int { return cmp.Compare(e.at, at) })
	s.events = slices.Insert(s.events, i, event{at, do})
}

// about returns d, give or take a fifth.
func (s *simulation) about(d time.Duration) time.Duration {
	return d - d/5 + time.Duration(s.rng.Int64N(int64(2*d/5)+1))
}

// run advances the clock by d.
func (s *simulation) run(d time.Duration) {
	end := s.now + d
	s.assign()
	for len(s.events) > 0 && s.events[0].at <= end {
		e := s.events[0]
		s.events = s.events[1:]
		s.now = e.at
		e.do()
		s.assign()
	}
	s.now = end
}

// add adds n tenants with that many jobs each.
func (s *simulation) add(n, jobs int, takes time.Duration) (added []*tenant) {
	for range n {
		q := &tenant{takes: takes}
		q.Owner = q
		s.give(q, jobs)
		added = append(added, q)
	}
	s.tenants = append(s.tenants, added...)
	return added
}

func (s *simulation) give(q *tenant, jobs int) {
	q.added = append(q.added, slices.Repeat([]time.Duration{s.now}, jobs)...)
	if !q.inTurn {
		s.Join(&q.Queue)
	}
}

func (s *simulation) assign() {
	next, gathers := s.Next(s.time())
	for ; next != nil; next, gathers = s.Next(s.time()) {
		q := next.Owner
		q.inTurn = true
		q.turns++
		s.after(s.about(s.RoundTrip), func() { s.endTurn(q) })
	}

	if gathers && !s.gathering {
		s.gathering = true
		s.after(GatherWait, func() { s.gathering = false })
	}
}

// endTurn starts the jobs of a turn. Instant ones end together.
func (s *simulation) endTurn(q *tenant) {
	jobs := min(q.Granted(), len(q.added))
	started, charged := s.Begin(&q.Queue, jobs, len(q.added) > jobs, s.time())
	require.Equal(s, jobs, started)
	if jobs > 0 {
		q.longest = max(q.longest, s.now-q.added[0])
	}
	q.added = q.added[jobs:]
	q.inTurn = false
	q.mostHeld = max(q.mostHeld, q.Running())
	s.running += jobs
	s.peak = max(s.peak, s.running)
	if len(q.added) > 0 {
		s.Join(&q.Queue)
	}

	if q.takes == instant && jobs > 0 {
		s.after(instant, func() { s.end(q, jobs, Run{Charged: charged, Took: instant, Handled: true}) })
		return
	}
	for range jobs {
		run := Run{Charged: charged, Took: s.about(q.takes), Handled: true}
		if s.timeout > 0 && run.Took >= s.timeout {
			run.Took, run.TimedOut = s.timeout, true
		}
		s.after(run.Took, func() { s.end(q, 1, run) })
	}
}

func (s *simulation) end(q *tenant, jobs int, run Run) {
	for range jobs {
		s.End(&q.Queue, run)
	}
	s.running -= jobs
	q.ended += jobs
	q.used += time.Duration(jobs) * (run.Took + s.RoundTrip)
	q.lastEnd = s.now
	s.after(s.RoundTrip, func() { s.Stored(&q.Queue, jobs, false) })
}

func sum[T int | time.Duration](tenants []*tenant, of func(*tenant) T) (total T) {
	for _, q := range tenants {
		total += of(q)
	}
	return total
}

func ended(q *tenant) int { return q.ended }
