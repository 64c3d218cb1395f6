package consumers

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"

	"github.com/fdengine/fullduplex/internal/testrig/faults/tally"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// hold is an interval during which a worker certainly held a job's reservation. It starts when
// Reserve or Touch returns. It ends one TTR after that call began, or earlier if the worker starts
// to give the job up. A slow machine can only shorten it.
type hold struct {
	job      *job
	consumer string
	from, to time.Time
}

// clockError covers the servers' rounding to milliseconds.
const clockError = 5 * time.Millisecond

// witness records the reservations, deliveries and completions of all jobs.
type witness struct {
	ttr time.Duration

	mu         sync.Mutex
	holds      []*hold
	deliveries map[int]int
	overrun    map[int]*hold // for each job, the last reservation that its worker deliberately let expire
	finished   map[int]bool
}

func (w *witness) granted(consumer string, j *job, asked time.Time) *hold {
	h := &hold{j, consumer, time.Now(), asked.Add(w.ttr - clockError)}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.holds = append(w.holds, h)
	return h
}

func (w *witness) end(matches func(*hold) bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, h := range w.holds {
		if now := time.Now(); matches(h) && now.Before(h.to) {
			h.to = now
		}
	}
}

func (w *witness) check(t *testing.T) {
	byJob := map[int][]*hold{}
	for _, a := range w.holds {
		if !a.from.Before(a.to) {
			continue
		}
		for _, b := range byJob[a.job.n] {
			if a.job != b.job && a.from.Before(b.to) && b.from.Before(a.to) {
				t.Errorf("%s got job %d %v after %s, which held it for %v", a.consumer, a.job.n, a.from.Sub(b.from), b.consumer, b.to.Sub(b.from))
			}
		}
		byJob[a.job.n] = append(byJob[a.job.n], a)
	}
}

// isBad reports whether a job fails every time.
func isBad(n int) bool { return n%40 == 1 }

// run is one queue with its workers.
type run struct {
	queue
	witness witness
	t       *testing.T
	good    int
	refused atomic.Int64 // calls on expired reservations that failed with ErrReservationLost
}

func (r *run) done() bool {
	r.witness.mu.Lock()
	defer r.witness.mu.Unlock()
	return len(r.witness.finished) == r.good
}

// work reserves one job and randomly touches, finishes, releases or abandons it.
func (r *run) work(rng *rand.Rand, consumer string, reserve func() (*job, error)) {
	w, asked := &r.witness, time.Now()
	j, err := reserve()
	if !assert.NoError(r.t, err) || j == nil {
		return
	}
	h := w.granted(consumer, j, asked)
	w.mu.Lock()
	w.deliveries[j.n]++
	stale, unreliable := w.overrun[j.n], w.deliveries[j.n] <= 2
	delete(w.overrun, j.n)
	w.mu.Unlock()

	if stale != nil && stale.from.Before(asked) { // the previous holder tries to use its expired reservation
		err := []func(context.Context) error{stale.job.touch, stale.job.release}[rng.IntN(2)](bg)
		assert.Error(r.t, err, "%s still acts on job %d, which %s has", stale.consumer, j.n, consumer)
		if errors.Is(err, r.lost) {
			r.refused.Add(1)
		}
	}
	time.Sleep(time.Duration(rng.Int64N(int64(r.ttr / 20))))
	if rng.IntN(30) == 0 {
		r.cut()
	}
	if asked := time.Now(); rng.IntN(3) == 0 && j.touch(bg) == nil {
		w.granted(consumer, j, asked)
	}
	dice := rng.IntN(10)
	if unreliable && dice < 2 {
		w.mu.Lock()
		defer w.mu.Unlock()
		w.overrun[j.n] = h
		return
	}
	w.end(func(h *hold) bool { return h.job == j })
	if isBad(j.n) || unreliable && dice < 4 {
		_ = j.release(bg) // the job may have expired meanwhile
	} else if j.finish(bg) == nil {
		w.mu.Lock()
		defer w.mu.Unlock()
		w.finished[j.n] = true
	}
}

// consumer runs a consumer with two workers, and restarts it now and then.
func (r *run) consumer(ctx context.Context, number int) {
	rng := tally.Rand(uint64(number))
	running := func() bool { return ctx.Err() == nil && !r.done() && !r.t.Failed() }
	for life, name := 0, fmt.Sprint("c", number); running(); life++ {
		reserve, stop := r.open(name)
		var workers sync.WaitGroup
		for range 2 {
			rng := rand.New(rand.NewPCG(rng.Uint64(), 0))
			workers.Go(func() {
				// The first consumer never restarts, so that jobs it let expire can be redelivered
				// to it.
				for steps := 3 + rng.IntN(20); (steps > 0 || number == 0) && running(); steps-- {
					r.work(rng, name, reserve)
				}
			})
		}
		workers.Wait()
		r.witness.end(func(h *hold) bool { return h.consumer == name })
		stop(rng.IntN(2) == 0)
		if rng.IntN(2) == 0 {
			name = fmt.Sprint("c", number, "-", life)
		}
	}
}

// Every good job finishes, and no two workers hold one job within its TTR.
func TestRandomConsumers(t *testing.T) {
	for name, start := range map[string]func(*testing.T, int) queue{"stream": stream, "beanstalkd": tube} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			jobs := tally.Count(200, 4000)
			r := &run{queue: start(t, jobs), t: t, good: jobs - jobs/40}
			r.witness = witness{ttr: r.ttr, deliveries: map[int]int{}, overrun: map[int]*hold{}, finished: map[int]bool{}}
			ctx, cancel := context.WithTimeout(bg, 15*time.Minute)
			defer cancel()
			var consumers sync.WaitGroup
			for number := range 3 {
				consumers.Go(func() { r.consumer(ctx, number) })
			}
			consumers.Wait()
			t.Logf("seed %d: %d holds, %d stale calls refused", tally.Seed(), len(r.witness.holds), r.refused.Load())
			r.witness.check(t)
			for n := 1; n <= jobs; n++ {
				require.Equal(t, isBad(n), r.has(n), "job %d is on the server", n)
			}
		})
	}
}
