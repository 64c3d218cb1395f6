package batcher

import (
	"context"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

// link is a Sender that simulates a network and a server. Each batch takes roundTrip on the network
// and service on the server, which runs one batch at a time.
type link struct {
	*rig
	roundTrip, service time.Duration
	unprepared         bool

	server               chan struct{}
	prepared, jobs       atomic.Int64
	sending, peakSending atomic.Int64
}

func (l *link) Prepare(context.Context, int) bool {
	l.prepared.Add(1)
	time.Sleep(2 * l.roundTrip)
	return !l.unprepared
}

func (l *link) Send(_ context.Context, _ int, b *Batch) Result {
	content, _ := b.Seal()
	began := time.Now()
	if n := l.sending.Add(1); n > l.peakSending.Load() {
		l.peakSending.Store(n)
	}
	defer l.sending.Add(-1)
	l.server <- struct{}{}
	time.Sleep(l.service)
	<-l.server
	time.Sleep(l.roundTrip)
	l.jobs.Add(int64(content.Jobs))
	return Result{Added: content.Jobs, RoundTrip: time.Since(began)}
}

// run has each caller add jobs one after another for the given time. It returns the peak number of
// batches in flight.
func (l *link) run(t *testing.T, callers int, length time.Duration) int {
	var all sync.WaitGroup
	l.peakSending.Store(0)
	for range callers {
		all.Go(func() {
			for began := time.Now(); time.Since(began) < length; {
				ticket, err := l.Add(t.Context(), []string{"a"}, unit, nil)
				if err == nil {
					_, _, err = ticket.Wait(t.Context())
				}
				if err != nil {
					t.Error(err)
				}
			}
		})
	}
	all.Wait()
	return int(l.peakSending.Load())
}

func withLink(t *testing.T, l *link, most int, test func(*testing.T)) {
	synctest.Test(t, func(t *testing.T) {
		l.rig, l.server = &rig{t: t}, make(chan struct{}, 1)
		l.Queue = New(Limits{Workers: 3, MaxWorkers: most, BatchJobs: 1, BatchBytes: unit, Bytes: 1000 * unit}, l)
		defer func() { l.Close(); <-l.Done() }()
		l.Measure(l.roundTrip)
		test(t)
	})
}

func TestWorkersGrowOnASlowLinkAndShrinkAgain(t *testing.T) {
	l := &link{roundTrip: 20 * time.Millisecond}
	withLink(t, l, 64, func(t *testing.T) {
		require.Equal(t, 3, l.run(t, 3, time.Second))
		require.Zero(t, l.prepared.Load(), "no batch has waited")
		require.InDelta(t, 62, l.run(t, 100, time.Second), 2)
		l.run(t, 1, 2*scaleWindow)
		require.Len(t, l.mu.free, 3)
	})
}

func TestWorkersDoNotGrowWithoutBenefit(t *testing.T) {
	for name, c := range map[string]struct {
		link       *link
		most, want int
	}{
		"a fixed number":    {&link{roundTrip: 20 * time.Millisecond}, 3, 3},
		"a busy server":     {&link{roundTrip: time.Millisecond, service: 10 * time.Millisecond}, 64, 3},
		"they cannot start": {&link{roundTrip: 20 * time.Millisecond, unprepared: true}, 64, 3},
	} {
		withLink(t, c.link, c.most, func(t *testing.T) {
			require.Equal(t, c.want, c.link.run(t, 100, time.Second), name)
		})
	}
}

// The queue periodically measures its shortest round trip anew. It must not then mistake the server
// delay that its own workers cause for network latency, and add more workers.
func TestWorkerCountStaysBoundedOnBusyServer(t *testing.T) {
	l := &link{roundTrip: time.Millisecond, service: 10 * time.Millisecond}
	withLink(t, l, 64, func(t *testing.T) {
		require.LessOrEqual(t, l.run(t, 100, 20*scaleWindow), 16)
	})
}
