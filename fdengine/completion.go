package fdengine

import (
	"sync/atomic"

	"github.com/fdengine/fullduplex/carry"
	"github.com/fdengine/fullduplex/panics"
)

// outcomes collects what is decided, until it is counted and told to user code. The reader has one
// of its own for the replies of one read; the engine's is guarded by its lock.
type outcomes struct {
	e       *Engine
	fates   [3]uint64 // by carry.Fate
	woken   int64     // callers, not yet added to Engine.woken
	notices []notice
	samples []Sample // for the Observer
}

// notice is one thing that user code is to be told: the outcome of a call, or what f says.
type notice struct {
	call *call
	f    func()
}

// settle gives c, which the caller has taken by moving it to deciding, its outcome. final is settled
// when nothing of the engine points at c any more; the caller must not touch it after that.
func (o *outcomes) settle(c *call, final uint32, fate carry.Fate, err error) {
	o.count(c, fate, err)
	ready, done, moved := c.ready, c.done, c.hasMoved()
	if err != nil {
		c.err = err
	}
	c.state.Store(final) // its caller may run, and use c again, from here on
	switch {
	case done != nil:
		o.notices = append(o.notices, notice{call: c})
	case moved: // its caller waits in another engine
		signal(ready)
	default:
		o.wake(c, ready)
	}
}

// fail is end with an error of our own.
func (o *outcomes) fail(c *call, final uint32, fate carry.Fate, class, cause error) {
	o.settle(c, final, fate, &CallError{Fate: fate, Sends: int(c.sends.Load()), Class: class, Cause: cause})
}

// count accounts for an outcome.
func (o *outcomes) count(c *call, fate carry.Fate, err error) {
	if !c.counted {
		return
	}
	o.fates[fate]++
	if o.e.opt.Observer != nil && len(o.samples) < maxObserverBacklog {
		o.samples = append(o.samples, o.e.sample(c, fate, err))
	}
}

// merge takes over what other has collected, and empties it.
func (o *outcomes) merge(other *outcomes) {
	for f, n := range other.fates {
		o.fates[f] += n
	}
	o.e.woken.Add(o.woken + other.woken)
	o.woken, other.woken = 0, 0
	o.notices = append(o.notices, other.notices...)
	o.samples = append(o.samples, other.samples...)
	clear(other.notices)
	clear(other.samples)
	other.fates, other.notices, other.samples = [3]uint64{}, other.notices[:0], other.samples[:0]
}

// dispatcher is what the goroutine that runs completions is at. It outlives that goroutine when user
// code ends it.
type dispatcher struct {
	e    *Engine
	list []notice
	next int

	waitsFor    *dispatcher // guarded by the lock of tellers
	inSubmitAll atomic.Bool // its callback is submitting a command whose completion it will wait for
}

// run tells user code what there is to tell, in order, until the engine has ended.
func (t *dispatcher) run() {
	defer t.register()()
	exited := func(p *panics.Error) { // by user code: another goroutine goes on behind that
		t.e.recordPanic(p)
		t.e.start(t.run)
	}
	for {
		err := panics.Guard("Complete", exited, t.work)
		if err == nil {
			return
		}
		t.e.recordPanic(err)
	}
}

func (t *dispatcher) work() error {
	for {
		for t.next < len(t.list) {
			n := t.list[t.next]
			t.list[t.next] = notice{}
			t.next++
			if n.f != nil {
				n.f()
			} else {
				t.complete(n.call)
			}
		}
		if !t.fetch() {
			return nil
		}
	}
}

// complete runs one completion. The call is let go of before, so that nothing is told twice.
func (t *dispatcher) complete(c *call) {
	cmd, done, err, stream := c.cmd, c.done, c.err, c.stream
	if c.state.Load() == settled {
		t.e.release(c)
	}
	if stream != nil {
		defer stream.leave() // a Flush returns after the completions
	}
	done.Complete(cmd, err)
}

// fetch waits for something to tell. False: the engine has ended, and all of it was told.
func (t *dispatcher) fetch() bool {
	e := t.e
	e.mu.Lock()
	defer e.mu.Unlock()
	for {
		o := &e.mu.out
		if samples := o.samples; len(samples) > 0 {
			o.samples = nil
			o.notices = append(o.notices, notice{f: func() {
				e.opt.Observer.Observe(Event{Kind: EventCompleted, Commands: len(samples), Samples: samples})
			}})
		}
		if len(o.notices) > 0 {
			t.list, o.notices, t.next = o.notices, t.list[:0], 0
			e.acceptWaitingLocked()
			if e.unparkLocked() {
				signal(e.wake)
			}
			return true
		}
		if e.mu.exited {
			return false
		}
		e.mu.noticeReady.Wait()
	}
}
