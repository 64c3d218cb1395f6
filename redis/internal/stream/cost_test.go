package stream

import (
	"context"
	"fmt"
	"strconv"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

// meter serializes and counts the commands of several consumers. A consumer waits for each reply,
// so a command is also a round trip.
type meter struct {
	sync.Mutex
	calls map[string]int
}

func (m *meter) total() (n int) {
	for _, calls := range m.calls {
		n += calls
	}
	return n
}

// metered is a simulated Group that counts its commands in a meter and adds a round trip of 1 ms.
type metered struct {
	*view
	meter *meter
}

// begin locks the meter and counts a command. The caller calls the returned function when the
// command is done.
func (m metered) begin(name string) func() {
	m.meter.Lock()
	m.meter.calls[name]++
	return func() {
		m.meter.Unlock()
		time.Sleep(time.Millisecond)
	}
}

func (m metered) Read(ctx context.Context, count int, block time.Duration) ([]Entry, error) {
	end := m.begin("XREADGROUP")
	entries, err := m.view.Read(ctx, count, 0)
	end()
	if entries == nil {
		time.Sleep(block)
	}
	return entries, err
}

func (m metered) Pending(ctx context.Context, r Range) ([]Pending, error) {
	defer m.begin("XPENDING")()
	return m.view.Pending(ctx, r)
}

func (m metered) Summary(ctx context.Context) (Summary, error) {
	defer m.begin("XPENDING")()
	return m.view.Summary(ctx)
}

func (m metered) Claim(ctx context.Context, c Claim) ([]Entry, error) {
	defer m.begin("XCLAIM")()
	return m.view.Claim(ctx, c)
}

func (m metered) Ack(ctx context.Context, id string) error {
	defer m.begin("XACK")()
	return m.view.Ack(ctx, id)
}

func (m metered) ReachPrimary(ctx context.Context) error {
	defer m.begin("XACK")()
	return m.view.ReachPrimary(ctx)
}

func newMeter() *meter { return &meter{calls: map[string]int{}} }

func (m *meter) attach(w worker) worker {
	w.c.group = metered{w.view, m}
	return w
}

// heldBy returns a simulated consumer group with n entries, all pending for the named consumer with
// the given idle time.
func heldBy(name string, n int, idle time.Duration) *model {
	m := &model{length: n, read: n, pending: make([]*slot, n)}
	since := time.Now().Add(-idle)
	for i := range n {
		m.pending[i] = &slot{Pending{ID: strconv.Itoa(i+1) + "-0", Consumer: name, Deliveries: 1}, since}
	}
	return m
}

func TestCommandCountOfWaitingWorker(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cost := newMeter()
		w := cost.attach((&model{length: 200}).join(t, "a", 1))
		for range 200 {
			w.afterRead = func() { time.Sleep(250 * time.Millisecond) } // simulates waiting for the entry
			w.run(1, 0)
		}
		// One XPENDING looks for this consumer's leftover entries. The other 50 summarize the
		// pending list, one per second.
		require.Equal(t, map[string]int{"XREADGROUP": 200, "XACK": 200, "XPENDING": 51}, cost.calls)
	})
}

func TestCommandCountOfBusyWorker(t *testing.T) {
	for work, want := range map[time.Duration]map[string]int{
		0:                      {"XREADGROUP": 20, "XACK": 200, "XPENDING": 2},
		200 * time.Millisecond: {"XREADGROUP": 20, "XACK": 200, "XCLAIM": 180, "XPENDING": 180 + 61},
	} {
		synctest.Test(t, func(t *testing.T) {
			cost := newMeter()
			cost.attach((&model{length: 200}).join(t, "a", 10)).run(200, work)
			require.Equal(t, want, cost.calls, "jobs of %v", work)
		})
	}
}

func TestCommandCountOfTakeover(t *testing.T) {
	const jobs = 600
	for _, work := range []time.Duration{5 * time.Millisecond, 300 * time.Millisecond} {
		for consumers, limit := range map[int]float64{1: 4.1, 60: 12, 200: 12} {
			synctest.Test(t, func(t *testing.T) {
				m, cost := heldBy("dead", jobs, 2*ttr), newMeter()
				ctx, finish := context.WithCancel(t.Context())
				defer finish()
				var done []string // guarded by the lock of the cost meter
				var wg sync.WaitGroup
				for i := range consumers {
					c := cost.attach(m.join(t, fmt.Sprint("c", i), 10)).c
					wg.Go(func() {
						for ctx.Err() == nil {
							if r, _ := c.Next(t.Context()); r != nil {
								time.Sleep(work)
								_ = c.group.Ack(ctx, r.ID)
								cost.Lock()
								done = append(done, r.ID)
								if len(m.pending) == 0 {
									finish()
								}
								cost.Unlock()
							}
						}
					})
				}
				wg.Wait()
				each := float64(cost.total()) / jobs
				t.Logf("%d consumers, jobs of %v: %.1f commands a job, %v", consumers, work, each, cost.calls)
				require.Len(t, done, jobs)
				require.LessOrEqual(t, each, limit)
			})
		}
	}
}
