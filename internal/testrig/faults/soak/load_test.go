package soak

import (
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"github.com/fdengine/fullduplex/beanstalkd"
	"github.com/fdengine/fullduplex/internal/testrig/faults/tally"
	"github.com/fdengine/fullduplex/redis"
)

// Indexes of the two servers of a round.
const (
	redisSite = iota
	tubeSite
	sites
)

// load holds all callers of one round and their recorded outcomes.
type load struct {
	redis *redis.Client
	tube  *beanstalkd.Client
	stop  chan struct{}
	wg    sync.WaitGroup
	done  [sites]atomic.Int64 // number of successful commands per server

	counters []*counter
	cells    []*cell
	entries  []*series // series written with XADD
	lists    []*series // series written with RPUSH
	jobs     []*series

	mu struct {
		sync.Mutex
		wrongs []error
	}
}

// replayBudget is the number of retries allowed for a replayable command.
const replayBudget = 3

// start launches 64 synchronous callers and 12 asynchronous ones.
func (l *load) start(round uint64) {
	l.stop = make(chan struct{})
	caller := uint64(0)
	run := func(n int, f func(name string, rng *rand.Rand)) {
		for range n {
			caller++
			rng := tally.Rand(round<<16 | caller)
			name := fmt.Sprintf("c%d", caller)
			f(name, rng)
		}
	}
	of := func(list *[]*series, name string, most int) *series {
		s := newSeries(name, most)
		*list = append(*list, s)
		return s
	}
	run(16, func(name string, rng *rand.Rand) {
		c := &counter{key: name}
		l.counters = append(l.counters, c)
		l.wg.Go(func() { l.count(c, rng) })
	})
	run(10, func(name string, rng *rand.Rand) {
		c := &cell{key: name}
		l.cells = append(l.cells, c)
		l.wg.Go(func() { l.set(c, rng) })
	})
	run(6, func(name string, rng *rand.Rand) { l.wg.Go(func() { l.echo(name, rng) }) })
	run(14, func(name string, rng *rand.Rand) {
		s := of(&l.entries, name, 1)
		l.wg.Go(func() { l.add(s, rng) })
	})
	run(2, func(name string, rng *rand.Rand) {
		s := of(&l.entries, name, 1)
		s.epochs = []int{0}
		l.wg.Go(func() { l.addOnStream(s, rng) })
	})
	for _, most := range []int{1, 1 + replayBudget} {
		run(8, func(name string, rng *rand.Rand) {
			s := of(&l.jobs, name, most)
			l.wg.Go(func() { l.put(s, rng) })
		})
	}
	// The remaining callers are asynchronous.
	for _, most := range []int{1, 1 + replayBudget} {
		run(3, func(name string, rng *rand.Rand) {
			list := &l.entries
			if most > 1 {
				list = &l.lists
			}
			s := of(list, name, most)
			s.epochs = []int{0}
			l.wg.Go(func() { l.submitBursts(s, rng) })
		})
	}
	run(2, func(name string, rng *rand.Rand) {
		s := of(&l.entries, name, 1)
		l.wg.Go(func() { l.submitEntries(s, rng) })
	})
	run(2, func(name string, rng *rand.Rand) {
		s := of(&l.entries, name, 1)
		l.wg.Go(func() { l.chain(s) })
	})
	run(2, func(name string, rng *rand.Rand) {
		s := of(&l.jobs, name, 1)
		l.wg.Go(func() { l.submitJobs(s, rng) })
	})
}

func (l *load) running() bool {
	select {
	case <-l.stop:
		return false
	default:
		return true
	}
}

// rest waits for d, or until the load is stopped.
func (l *load) rest(d time.Duration) {
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-t.C:
	case <-l.stop:
	}
}

// wrong records a violation that is not tied to the data of any one caller.
func (l *load) wrong(err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.mu.wrongs = append(l.mu.wrongs, err)
}

// sums returns the number of commands with each outcome.
func (l *load) sums() (n [withdrawn + 1]int) {
	for _, list := range [][]*series{l.entries, l.lists, l.jobs} {
		for _, s := range list {
			s.sums(&n)
		}
	}
	for _, c := range l.counters {
		n[answered], n[maybe] = n[answered]+int(c.ok), n[maybe]+int(c.maybe)
	}
	for _, c := range l.cells {
		for _, w := range c.outcomes {
			n[w]++
		}
	}
	return n
}
