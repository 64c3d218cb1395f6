package queuepage

import (
	"context"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/fdengine/fullduplex/internal/setadmin"
	"github.com/fdengine/fullduplex/redis"
)

const (
	censusRate    = 200 // queues a second
	censusTimeout = 20 * time.Second
	countsAtOnce  = 500
)

// set is what the viewers of one set share. It has the last count of each queue. A census counts all of them, and
// those on somebody's screen are counted more often.
type set struct {
	worker redis.QueueWorker
	reads  *reads
	census chan struct{} // has an element during a census

	mu struct {
		sync.Mutex
		queues      map[string]setadmin.Count
		began       time.Time // of the last census that succeeded
		ended       time.Time // of the last census
		censusError error     // of the last census
	}
}

func newSet(w redis.QueueWorker) *set {
	s := &set{worker: redis.QueueWorker{Client: w.Client, Set: w.Set}, reads: newReads(), census: make(chan struct{}, 1)}
	s.mu.queues = map[string]setadmin.Count{}
	return s
}

// countAll takes a census, unless the last one is recent enough. Then it returns the error of that one.
// With exact, none is recent enough.
func (s *set) countAll(ctx context.Context, exact bool) error {
	select {
	case s.census <- struct{}{}:
		defer func() { <-s.census }()
	case <-ctx.Done():
		return ctx.Err()
	}

	s.mu.Lock()
	age, err := time.Since(s.mu.ended), s.mu.censusError
	period := time.Duration(len(s.mu.queues)) * time.Second / censusRate
	s.mu.Unlock()
	if isRecent := age < maxAge || age < period && err == nil; isRecent && !exact {
		return err
	}

	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), censusTimeout) // other viewers need it too
	defer cancel()
	began := time.Now()
	counts, err := setadmin.CountAll(ctx, s.worker)

	s.mu.Lock()
	defer s.mu.Unlock()
	s.mu.ended, s.mu.censusError = time.Now(), err
	if err != nil {
		return err
	}
	s.mu.began = began
	maps.DeleteFunc(s.mu.queues, func(_ string, q setadmin.Count) bool { return q.At.Before(began) })
	for _, q := range counts {
		if _, newer := s.mu.queues[q.Queue]; !newer {
			s.mu.queues[q.Queue] = q
		}
	}
	return nil
}

// refresh counts those of the queues again whose counts are too old to show.
func (s *set) refresh(ctx context.Context, names []string) error {
	old := func() []string {
		return slices.DeleteFunc(slices.Clone(names), func(name string) bool { return time.Since(s.lastCount(name).At) < maxAge })
	}
	wanted := old()
	if len(wanted) == 0 {
		return nil
	}

	_, err := share(ctx, s.reads, "counts\n"+strings.Join(wanted, "\n"), func(ctx context.Context) (struct{}, int, error) {
		names := old() // others may have counted some while this read waited
		s.count(ctx, names)
		return struct{}{}, costOfCall * len(names), nil
	})
	return err
}

// count counts the queues now. It adds an unknown queue only if that shows signs of existing.
func (s *set) count(ctx context.Context, names []string) {
	_ = setadmin.Each(ctx, len(names), countsAtOnce, func(i int) error {
		q := setadmin.CountOne(ctx, s.worker, names[i])

		s.mu.Lock()
		defer s.mu.Unlock()
		last, known := s.mu.queues[q.Queue]
		if !q.At.Before(last.At) && (known || q.StreamStatus != redis.StreamStatus{}) {
			s.mu.queues[q.Queue] = q
		}
		return nil
	})
}

// changed makes the next view show what an action has done to the queues.
func (s *set) changed(ctx context.Context, names ...string) {
	s.reads.forget()
	if ctx.Err() != nil {
		return
	}

	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), serverTimeout)
	defer cancel()
	s.count(ctx, names)
}

// snapshot returns the last count of each queue in no order, and the time of the last census.
func (s *set) snapshot() ([]setadmin.Count, time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.AppendSeq(make([]setadmin.Count, 0, len(s.mu.queues)), maps.Values(s.mu.queues)), s.mu.began
}

func (s *set) lastCount(queue string) setadmin.Count {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.mu.queues[queue]
}

// queuesWith returns the sorted names of the queues that may have jobs in the states, by their last counts.
// Without states, it returns all.
func (s *set) queuesWith(states []redis.JobState) (names []string) {
	queues, _ := s.snapshot()
	for _, q := range queues {
		if len(states) == 0 || slices.ContainsFunc(states, q.MayHave) {
			names = append(names, q.Queue)
		}
	}
	slices.Sort(names)
	return names
}
