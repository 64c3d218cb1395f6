package main

import (
	"context"
	"math/bits"
	"sync/atomic"
	"time"

	"github.com/fdengine/fullduplex/jobs/cmd/jobsub/internal/submit"
)

// meter wraps a target and measures the latency of each job, from Submit to Done.
type meter struct {
	submit.Target
	latency histogram
}

func newMeter(t submit.Target) *meter { return &meter{Target: t} }

// stamp holds the submit time and the completion callback of one job in flight. Between jobs it is
// kept for reuse in the Carrier field of the job's submit.Ticket.
type stamp struct {
	m    *meter
	own  any // the wrapped target's Ticket.Carrier
	at   time.Time
	done submit.Done
}

// Submit implements submit.Target.
func (m *meter) Submit(ctx context.Context, job submit.Job, t *submit.Ticket, done submit.Done) error {
	s, _ := t.Carrier.(*stamp)
	if s == nil {
		s = &stamp{m: m}
	}
	s.at, s.done = time.Now(), done
	t.Carrier = s.own
	err := m.Target.Submit(ctx, job, t, s)
	if err != nil {
		s.own, t.Carrier = t.Carrier, s
	}
	return err
}

// Done implements submit.Done.
func (s *stamp) Done(t *submit.Ticket, err error) {
	s.m.latency.add(time.Since(s.at))
	done := s.done
	s.own = t.Carrier
	t.Carrier = s
	s.done = nil
	done.Done(t, err)
}

// histogram counts durations in buckets that are about 3% wide. It is safe for concurrent use.
type histogram struct{ n [64 << steps]atomic.Int64 }

const steps = 5 // log2 of the number of buckets per power of two

func (h *histogram) add(d time.Duration) { h.n[class(uint64(max(0, d)))].Add(1) }

func class(v uint64) int {
	if v < 1<<steps {
		return int(v)
	}
	e := bits.Len64(v) - steps - 1
	return (e+1)<<steps + int(v>>e) - 1<<steps
}

// top returns the largest duration that falls into bucket c.
func top(c int) time.Duration {
	if c < 1<<steps {
		return time.Duration(c)
	}
	e := c>>steps - 1
	return time.Duration((uint64(c&(1<<steps-1)+1<<steps)+1)<<e - 1)
}

// quantile returns the q-quantile of the durations, rounded up to the end of its bucket. It returns
// 0 if the histogram is empty.
func (h *histogram) quantile(q float64) time.Duration {
	var all int64
	for i := range h.n {
		all += h.n[i].Load()
	}
	want := max(1, int64(q*float64(all)+0.999999))
	for i := range h.n {
		want -= h.n[i].Load()
		if want <= 0 {
			return top(i)
		}
	}
	return 0
}
