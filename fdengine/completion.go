package fdengine

import (
	"sync/atomic"

	"github.com/fdengine/fullduplex/carry"
	"github.com/fdengine/fullduplex/panics"
)

// outcomes buffers the results of finished calls on their way to Stats and to callbacks. The engine
// has one, guarded by its lock. The reader fills a private one without locking, and merges it into
// the engine's after each read.
type outcomes struct {
	e     *Engine
	fates [3]uint64 // number of finished calls, indexed by carry.Fate
	// woken counts the callers woken with their result and not yet added to the engine's total,
	// Engine.woken. The writer waits briefly for such callers, to batch their next commands.
	woken   int64
	notices []notice // callbacks waiting for the engine's callback goroutine
	samples []Sample // per-command measurements that the Observer has yet to receive
}

// notice is one callback for the dispatcher goroutine to run. Exactly one field is set: call, to
// run that call's Completion, or f, to notify the Observer.
type notice struct {
	call *call
	f    func()
}

// settle gives a call its result, and wakes its caller or queues its completion callback. The
// calling goroutine must have exclusive ownership of c, which it takes by setting c.state to
// deciding. It must not touch c afterwards.
//
// final is the new c.state. Pass settled if the engine holds no other reference to c; the struct
// may then be reused for another command. Pass withdrawn if c may still be in a queue, or orphaned
// if its reply is still expected.
func (o *outcomes) settle(c *call, final uint32, fate carry.Fate, err error) {
	o.count(c, fate, err)
	ready := c.ready
	done := c.done
	moved := c.hasMoved()

	if err != nil {
		c.err = err
	}
	c.state.Store(final) // from here on, the caller of c may run and reuse it
	switch {
	case done != nil:
		o.notices = append(o.notices, notice{call: c})
	case moved: // the caller sleeps in another engine, so do not count it as woken
		signal(ready)
	default:
		o.wake(c, ready)
	}
}

// fail finishes c with a CallError. fate says whether the server may have run the command, class is
// a category such as ErrTimeout, and cause is the underlying error; both errors may be nil. final
// is the new c.state: withdrawn if c may still be in a queue, orphaned if its reply is still
// expected, and otherwise settled.
//
// The caller must have taken sole ownership of c, by setting c.state to deciding, and must not
// touch c afterwards.
func (o *outcomes) fail(c *call, final uint32, fate carry.Fate, class, cause error) {
	err := &CallError{Fate: fate, Sends: int(c.sends.Load()), Class: class, Cause: cause}
	if final != settled { // c was interrupted, so the cause does not tell why it took so long
		err.Refusal = c.refusalText()
	}
	o.settle(c, final, fate, err)
}

// count records the outcome of c for Stats and the Observer. It ignores the engine's own keepalive
// pings, and calls that never got into the engine's queue.
func (o *outcomes) count(c *call, fate carry.Fate, err error) {
	if !c.counted {
		return
	}
	if c.isRun() { // the outcome is that of the commands that the reader has not claimed
		o.countRun(c.run, c.run.stop(), int(c.commands), fate, err, int(c.sends.Load()))
		return
	}

	o.fates[fate]++
	if o.e.opt.Observer != nil && len(o.samples) < maxObserverBacklog {
		o.samples = append(o.samples, o.e.sample(c, fate, err))
	}
}

// merge moves the results collected in other into o, leaving other empty.
func (o *outcomes) merge(other *outcomes) {
	for f, n := range other.fates {
		o.fates[f] += n
	}

	// Tell the writer how many callers were woken: they are likely to submit more commands soon.
	o.e.woken.Add(o.woken + other.woken)
	o.woken = 0
	other.woken = 0

	o.notices = append(o.notices, other.notices...)
	o.samples = append(o.samples, other.samples...)

	clear(other.notices)
	clear(other.samples)
	other.fates = [3]uint64{}
	other.notices = other.notices[:0]
	other.samples = other.samples[:0]
}

// dispatcher runs an engine's completions and Observer calls, in order, on one goroutine. If a
// callback calls Goexit, a new goroutine continues with the same dispatcher.
type dispatcher struct {
	e    *Engine
	list []notice // callbacks taken from the engine's queue, to be run in order
	next int      // index in dispatcher.list of the next callback to run

	// waitsFor is the dispatcher that this one is waiting for, or nil. Such a wait happens when a
	// callback submits to an engine that has too many callbacks left to run. A cycle of these
	// pointers would be a deadlock. The global dispatchers lock guards the field.
	waitsFor *dispatcher
	// inSubmitAll is set while a callback is submitting a command with SubmitAll, which then waits
	// for the result. Callbacks run one at a time, and the result arrives in a later one. So if the
	// command goes to the engine that is running the callback, it is rejected to avoid a deadlock.
	inSubmitAll atomic.Bool
}

// run runs the queued callbacks in order, until the main loop has exited and none remain.
func (t *dispatcher) run() {
	defer t.register()()
	exited := func(p *panics.Error) { // a callback called Goexit: continue on a new goroutine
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

// complete runs the call's completion callback.
func (t *dispatcher) complete(c *call) {
	cmd := c.cmd
	done := c.done
	err := c.err
	stream := c.stream

	// Recycle c first, so that a panic in the callback cannot make it run twice.
	if c.state.Load() == settled {
		t.e.release(c)
	}

	if stream != nil {
		defer stream.leave() // so that Stream.Flush returns after the completion
	}

	done.Complete(cmd, err)
}

// fetch waits until the engine has callbacks to run, and moves them to t.list. It returns false
// once the engine's main loop has exited and no callbacks remain.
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
			t.list, o.notices = o.notices, t.list[:0]
			t.next = 0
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
