// Package parts sizes the batches of jobsub's producers. Such a batch travels as several pipelined
// requests, its parts, each at most as large as the batch of any other producer. The package does no
// I/O and reads no clock. Package lane has the protocol.
package parts

import (
	"cmp"
	"os"
	"strconv"
	"sync/atomic"
	"time"
)

const (
	// MaxWindow is the most jobs to which the window of a run may grow. Each takes about 500 bytes of
	// bookkeeping, however small it is.
	MaxWindow = 50_000

	defaultWindow = 4096
	maxParts      = 128
	// maxBytes is half of what a run may have in flight. Several targets share it, but each gets minBytes.
	maxBytes, minBytes = 8 << 20, 2 << 20

	// A batch may take roundTrips times the shortest round trip, so the link is idle for a small share of
	// the time. It has at most maxGrowth times the parts of the batch before it.
	roundTrips, maxGrowth = 8, 8
	minTime, maxTime      = 10 * time.Millisecond, time.Second
)

// TestVariable names an environment variable for fault tests, whose inputs would fit into one part. Its
// value is a number of parts. A full batch then has at least that many, even after a fault.
const TestVariable = "FULLDUPLEX_TEST_PARTS"

// Window describes the limit on a run's jobs in flight. The zero value is jobsub's default.
type Window struct {
	Jobs    int
	Grows   bool // the run exceeds Jobs if a [Widener] asks for that
	Targets int  // how many targets share the window
}

// Widener is a target of a run that can ask for a larger window.
type Widener interface {
	// WantedWindow returns how many jobs in flight keep the target busy, or 0 to leave the window as it
	// is. It does not block.
	WantedWindow() int
}

// Owner is a lanetrace.Tracer whose producers send their batches in parts.
type Owner interface{ Budget() *Budget }

// Budget holds the bounds on the batches of one target, and what its producers have measured. It is safe
// for concurrent use, provided that only one of those producers sends at a time.
type Budget struct {
	Jobs, Bytes int // the most in one batch
	MinParts    int // 1, except in tests; see TestVariable

	grows  bool
	window atomic.Int64 // see WantedWindow
	link   atomic.Int64 // see Link
}

// NewBudget returns the Budget of one of the targets that share w.
func NewBudget(w Window) *Budget {
	window := cmp.Or(w.Jobs, defaultWindow)
	if w.Grows {
		window = max(window, MaxWindow)
	}
	forced, _ := strconv.Atoi(os.Getenv(TestVariable))
	return &Budget{Jobs: (window + 1) / 2, Bytes: max(maxBytes/max(w.Targets, 1), minBytes), MinParts: max(forced, 1), grows: w.Grows}
}

// WantedWindow implements [Widener]. It asks for two batches: one in flight, and the next.
func (b *Budget) WantedWindow() int { return int(b.window.Load()) }

// Link returns the shortest round trip so far, or 0 if there was none.
func (b *Budget) Link() time.Duration { return time.Duration(b.link.Load()) }

// Limit is the size of one producer's batches. It belongs to the goroutine that sends them.
type Limit struct {
	*Budget
	PartJobs int // the most jobs in one part

	parts   int
	longest time.Duration
}

// NewLimit returns the Limit of a producer whose usual batch has that many jobs and that timeout.
func (b *Budget) NewLimit(usualJobs int, timeout time.Duration) *Limit {
	full := max(divideUp(b.Jobs, usualJobs), b.MinParts) // equal parts leave little of the window unused
	return &Limit{Budget: b, PartJobs: max(b.Jobs/full, 1), parts: 1, longest: min(maxTime, timeout/4)}
}

func divideUp(a, b int) int { return (a + b - 1) / b }

// Parts returns how many parts the next batch may have.
func (l *Limit) Parts() int { return max(l.parts, l.MinParts) }

// RoundTrip records how long a request took, including any wait for replicas.
func (l *Limit) RoundTrip(took time.Duration) {
	if link := l.Link(); link == 0 || took < link {
		l.link.Store(int64(max(took, 1)))
	}
}

// Succeeded records a batch of that many parts, whose jobs were all added at the first attempt.
func (l *Limit) Succeeded(parts int, took time.Duration) {
	l.RoundTrip(took)
	allowed := min(max(roundTrips*l.Link(), minTime), l.longest)
	fit := int(min(time.Duration(parts)*allowed/max(took, 1), time.Duration(maxGrowth*parts)))
	if took <= allowed { // a batch that lacked jobs says nothing against the limit
		fit = max(fit, l.parts)
	}
	l.set(fit)
}

// Failed records a batch of that many parts that was resent, or had a job that failed.
func (l *Limit) Failed(parts int) { l.set(parts / 2) }

func (l *Limit) set(parts int) {
	l.parts = max(min(parts, maxParts, l.Jobs/l.PartJobs), 1)
	if l.grows {
		l.window.Store(int64(2 * l.parts * l.PartJobs))
	}
}
