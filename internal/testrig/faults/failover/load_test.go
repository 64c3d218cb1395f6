package failover

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/fdengine/fullduplex/carry"
	"github.com/fdengine/fullduplex/cluster"
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/faults/tally"
	"github.com/fdengine/fullduplex/redis"
)

// client is the part of a Redis client that the load uses.
type client interface {
	redis.Doer
	fdengine.Submitter
}

// kind selects how the load sends its commands.
type kind uint8

const (
	single       kind = iota
	streams           // half of the asynchronous callers use a Stream
	transactions      // each call is a transaction of two commands
)

// load runs 64 synchronous callers, and 16 asynchronous callers with up to 256 commands in flight
// each. Half of the keys are in the first thousand slots, which the scenarios disrupt. Half of the
// commands may be replayed.
type load struct {
	client  client
	kind    kind
	callers []*caller
	all     sync.WaitGroup
	stop    chan struct{}

	// bulky is how many more commands of the synchronous callers in the disrupted slots get the padding.
	bulky atomic.Int64

	begun, answered, refused, maybe atomic.Int64
	refusal                         atomic.Pointer[error] // first error that any command returned
}

const waiting, submitting, each = 64, 16, 256

// padding makes those callers keep 128 KiB in flight, so that a server that blocks has read only part
// of a command.
var padding = strings.Repeat("x", 4<<10)

func (l *load) start(stream func() *fdengine.Stream) {
	l.stop = make(chan struct{})
	for i := range waiting + submitting {
		c := &caller{key: keyIn(i, i%2 == 0)}
		if i/2%2 == 0 && l.kind != transactions {
			c.class = carry.Replay
		}
		c.mu.last = time.Now()
		l.callers = append(l.callers, c)
		if i < waiting {
			l.all.Go(func() { l.wait(c, i%2 == 0) })
			continue
		}
		if l.kind == streams && i/4%2 == 0 {
			c.stream = stream()
		}
		l.all.Go(func() { l.submit(c) })
	}
}

// keyIn returns a key for caller i. If low is set, its slot is below 1000, on the first master.
// Otherwise its slot is on another master.
func keyIn(i int, low bool) string {
	for n := 0; ; n++ {
		key := fmt.Sprintf("c%d.%d", i, n)
		if slot := cluster.Slot([]byte(key)); low && slot < 1000 || !low && slot > 6000 {
			return key
		}
	}
}

// next creates the next command of c and reserves a place for its outcome.
func (l *load) next(c *caller, padded bool, done func()) (*write, fdengine.Command) {
	c.mu.Lock()
	defer c.mu.Unlock()
	w := &write{load: l, by: c, n: len(c.mu.outcomes), done: done}
	c.mu.outcomes = append(c.mu.outcomes, outcome{epoch: c.mu.epoch})
	w.Cmd = redis.XAdd(c.key, "*", "n", w.n).WithClass(c.class)
	if padded {
		w.Cmd = redis.XAdd(c.key, "*", "n", w.n, "padding", padding).WithClass(c.class)
	}
	l.begun.Add(1)
	if l.kind == transactions {
		return w, redis.NewTx(w.Cmd, redis.Incr("{"+c.key+"}n"))
	}
	return w, w
}

func (l *load) running() bool {
	select {
	case <-l.stop:
		return false
	default:
		return true
	}
}

func (l *load) rest(d time.Duration) {
	select {
	case <-l.stop:
	case <-time.After(d):
	}
}

func (l *load) wait(c *caller, disrupted bool) {
	for l.running() {
		w, cmd := l.next(c, disrupted && l.bulky.Add(-1) >= 0, func() {})
		w.Complete(cmd, l.client.Do(context.Background(), cmd))
		if w.n > tally.Count(50, 1000) { // throttle, so that a long scenario does not fill the disk
			l.rest(time.Duration(tally.Count(50, 5)) * time.Millisecond)
		}
	}
}

func (l *load) submit(c *caller) {
	room := make(chan struct{}, each)
	var to fdengine.Submitter = l.client
	if c.stream != nil {
		to = c.stream
	}
	for l.running() {
		room <- struct{}{}
		if c.stream != nil {
			l.renew(c)
		}
		w, cmd := l.next(c, false, func() { <-room })
		n := w.n
		if err := to.Submit(context.Background(), cmd, w); err != nil {
			w.Complete(cmd, err)
		}
		if n%each == 0 && n > tally.Count(3, 20)*each { // pause between bursts, so that a long scenario does not fill the disk
			l.rest(time.Duration(tally.Count(1000, 200)) * time.Millisecond)
		}
	}
	for range each {
		room <- struct{}{}
	}
}

// renew resets the Stream of c if a command on it has failed, and increments c's epoch. It pauses
// before the reset, because an outage would otherwise cause thousands of rejected commands.
func (l *load) renew(c *caller) {
	c.mu.Lock()
	broken := c.mu.broken
	c.mu.Unlock()
	if !broken {
		return
	}
	_ = c.stream.Flush(context.Background()) // the error only reports that the Stream is broken
	l.rest(10 * time.Millisecond)
	_ = c.stream.Reset()
	c.mu.Lock()
	defer c.mu.Unlock()
	c.mu.broken = false
	c.mu.epoch++
}

// pending returns the number of commands that have started and have no outcome yet.
func (l *load) pending() int64 {
	return l.begun.Load() - l.answered.Load() - l.refused.Load() - l.maybe.Load()
}

// count adds the outcome of one command to the counters.
func (l *load) count(fate carry.Fate, err error) {
	switch {
	case err == nil:
		l.answered.Add(1)
		return
	case fate == carry.MaybeExecuted:
		l.maybe.Add(1)
	default: // not sent, or rejected with an error reply
		l.refused.Add(1)
	}
	l.refusal.CompareAndSwap(nil, &err)
}

// reached waits until n more commands have succeeded and each synchronous caller has received a
// reply. It returns an error after 10 seconds in a full run, or 60 in a short run.
func (l *load) reached(n int) error {
	want, since := l.answered.Load()+int64(n), time.Now()
	tick := time.NewTicker(5 * time.Millisecond)
	defer tick.Stop()
	for {
		late := 0
		for _, c := range l.callers[:waiting] {
			c.mu.Lock()
			if !c.mu.last.After(since) {
				late++
			}
			c.mu.Unlock()
		}
		answered := l.answered.Load()
		if answered >= want && late == 0 {
			return nil
		}
		// The full run measures recovery time. The short run shares its machine and only has to
		// detect a hang.
		if limit := time.Duration(tally.Count(60, 10)) * time.Second; time.Since(since) > limit {
			return fmt.Errorf("after %v %d answers are missing, and %d callers wait for one", limit, max(want-answered, 0), late)
		}
		<-tick.C
	}
}
