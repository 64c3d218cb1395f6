// Package growth decides how many jobs a batch may have on a slow link. It does no I/O and reads no clock.
//
// A sender with one batch in flight adds one batch in each round trip, so larger batches are faster. But
// a batch is a script, which blocks the server for all clients. The time that it takes there is estimated
// as its round trip beyond that of an empty request.
//
// Delays on the link only add to that estimate, which makes batches smaller. The dangerous error is a
// stale round trip of the empty request, after the link has become faster. So a size that was never
// reached needs a fresh one.
package growth

import (
	"slices"
	"sync"
	"time"
)

const (
	// A batch may block the server for maxBlock, and for at most linkFactor round trips of the link.
	maxBlock   = 10 * time.Millisecond
	linkFactor = 2
	// batchSamples is how many batches are remembered. A server's speed varies from one batch to the
	// next, so the size must suit the slow ones among them.
	batchSamples = 16
	// restartShare is how many times the allowed time a batch must take for growth to start again. Such
	// a batch may hold only the first few of many slower jobs, so it cannot tell the right size.
	restartShare = 2
	// steps is the number of steps in the usual size. Sizes are multiples of a step.
	steps = 10
	// probeGain limits empty requests: one costs a round trip, so it must promise a batch that is
	// larger by one part in this many.
	probeGain = 8
	// minLink is the shortest round trip that counts as a slow link.
	minLink = time.Millisecond
	// maxJobs keeps the jobs of a list within what Lua's unpack takes.
	maxJobs = 7000

	// linkSamples is how many empty requests are remembered. The shortest of them is the link's round trip.
	linkSamples = 6
	// recheckEvery is how often the link is measured while batches cannot grow, in case it has become slower.
	recheckEvery = 2 * time.Second
)

// Limit is the size of a sender's batches. It is safe for concurrent use.
type Limit struct {
	unit int

	mu struct {
		sync.Mutex
		jobs    int // the present limit
		ceiling int // how far it may rise without a fresh measurement of the link

		fitting []int // for each recent batch, how many of its jobs would take the allowed time; oldest first

		links    []time.Duration // oldest first
		measured time.Time       // when the last empty request ended
		fresh    bool            // no batch has ended since then
		wanted   bool            // the last batch showed room above the ceiling
		stuck    bool            // the last batch was full, and showed no room for growth
	}
}

// New returns a limit that starts at unit jobs, and never falls below that.
func New(unit int) *Limit {
	l := &Limit{unit: unit}
	l.mu.jobs, l.mu.ceiling = unit, unit
	return l
}

// Jobs returns how many jobs the next batch may have.
func (l *Limit) Jobs() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.mu.jobs
}

// NeedsLink reports whether the sender should time an empty request before its next batch.
func (l *Limit) NeedsLink(now time.Time) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	overdue := l.mu.stuck && now.Sub(l.mu.measured) > recheckEvery
	needs := l.mu.wanted || overdue
	l.mu.wanted, l.mu.stuck = false, false // a request that fails is not repeated before another batch
	return needs
}

// Link records the round trip of a request without jobs, which ended at now.
func (l *Limit) Link(roundTrip time.Duration, now time.Time) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.mu.links = keepLast(linkSamples, l.mu.links, roundTrip)
	l.mu.measured = now
	l.mu.fresh = true
}

// Batch records the round trip of a batch of that many jobs, which was sent once.
func (l *Limit) Batch(jobs int, roundTrip time.Duration) {
	l.mu.Lock()
	defer l.mu.Unlock()
	// A sender may have queued its jobs in groups of the usual size, which it cannot split.
	fresh, full := l.mu.fresh, jobs >= l.unit && jobs+l.unit > l.mu.jobs
	l.mu.fresh = false
	if len(l.mu.links) == 0 {
		l.mu.wanted = full
		return
	}
	link := slices.Min(l.mu.links)
	switch {
	case link < minLink:
		l.mu.jobs, l.mu.ceiling = l.unit, l.unit
		return
	case roundTrip <= link: // the link has become faster, so this says nothing about the server
		l.mu.wanted = full
		return
	}
	share := float64(roundTrip-link) / float64(min(maxBlock, linkFactor*link))
	if jobs < l.unit && share < 1 { // the fixed cost of a small batch would distort the estimate
		return
	}
	latest := l.inSteps(min(float64(jobs)/share, maxJobs))
	if share > restartShare {
		latest = l.unit
	}
	l.mu.fitting = keepLast(batchSamples, l.mu.fitting, latest)
	steady := secondLowest(l.mu.fitting) // a single slow batch may be a delay on the link
	fits := min(latest, steady)
	if !full {
		l.mu.jobs = min(l.mu.jobs, fits)
		return
	}
	next := min(fits, 2*l.mu.jobs)
	if fresh {
		l.mu.ceiling = max(l.mu.ceiling, next)
	}
	l.mu.jobs = min(next, l.mu.ceiling)
	l.mu.wanted, l.mu.stuck = next > l.mu.ceiling+l.mu.ceiling/probeGain, fits == l.unit
	l.mu.ceiling = min(l.mu.ceiling, 2*steady) // jobs that have become slower must earn their size again
}

// inSteps rounds jobs down to a multiple of a step, but to at least the usual size.
func (l *Limit) inSteps(jobs float64) int {
	step := max(1, l.unit/steps)
	return max(l.unit, int(jobs)/step*step)
}

// keepLast appends sample to samples, and drops the oldest beyond n.
func keepLast[T int | time.Duration](n int, samples []T, sample T) []T {
	if len(samples) == n {
		samples = slices.Delete(samples, 0, 1)
	}
	return append(samples, sample)
}

// secondLowest returns the second lowest of samples, or the only one.
func secondLowest(samples []int) int {
	sorted := slices.Clone(samples)
	slices.Sort(sorted)
	return sorted[min(1, len(sorted)-1)]
}
