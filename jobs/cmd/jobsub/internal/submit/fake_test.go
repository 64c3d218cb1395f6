package submit_test

import (
	"context"
	"errors"
	"slices"
	"sync"
	"testing"

	"go.uber.org/goleak"

	"github.com/fdengine/fullduplex/carry"
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/jobs/cmd/jobsub/internal/submit"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// call records one job that was submitted to a fake.
type call struct {
	line               int64
	id, queue, payload string
	ticket             *submit.Ticket
	done               submit.Done
}

// fake is a Target that records its calls and settles each with the result of answer. If that
// result is errOpen, the call stays open. Shutdown settles open calls as MaybeExecuted.
type fake struct {
	submit.Direct
	answer func(call) error // returns a job's outcome; if nil, every job succeeds
	refuse func(call) error // returns the error of Submit itself; if nil, Submit succeeds
	sends  int              // send count reported for each job; 0 means 1, or 0 for an unsent job
	traits func(submit.Job) submit.Traits
	async  bool // settle calls in bursts from another goroutine

	mu struct {
		sync.Mutex
		calls   []call
		open    []call
		maxOpen int
		shut    int
	}
	wg sync.WaitGroup
}

var errOpen = errors.New("left open")

func (f *fake) Traits(j submit.Job) submit.Traits {
	if f.traits == nil {
		return submit.Traits{}
	}
	return f.traits(j)
}

func (f *fake) Submit(_ context.Context, j submit.Job, t *submit.Ticket, done submit.Done) error {
	c := call{j.Line, string(j.ID), string(j.Queue), string(j.Payload), t, done}
	if f.refuse != nil {
		if err := f.refuse(c); err != nil {
			return err
		}
	}
	f.mu.Lock()
	f.mu.calls = append(f.mu.calls, c)
	f.mu.open = append(f.mu.open, c)
	f.mu.maxOpen = max(f.mu.maxOpen, len(f.mu.open))
	n := len(f.mu.open)
	f.mu.Unlock()
	if !f.async {
		f.settle()
	} else if n == 1 {
		f.wg.Go(f.settle)
	}
	return nil
}

// settle completes all open calls, except those for which answer returns errOpen.
func (f *fake) settle() {
	f.mu.Lock()
	open := f.mu.open
	f.mu.open = nil
	f.mu.Unlock()
	for _, c := range open {
		var err error
		if f.answer != nil {
			err = f.answer(c)
		}
		if errors.Is(err, errOpen) {
			f.mu.Lock()
			f.mu.open = append(f.mu.open, c)
			f.mu.Unlock()
			continue
		}
		c.ticket.Sends = 1
		if fdengine.FateOf(err) == carry.NotSent {
			c.ticket.Sends = 0
		}
		if f.sends > 0 {
			c.ticket.Sends = f.sends
		}
		c.done.Done(c.ticket, err)
	}
}

func (f *fake) Shutdown(context.Context) error {
	f.wg.Wait()
	f.mu.Lock()
	open := f.mu.open
	f.mu.open = nil
	f.mu.shut++
	f.mu.Unlock()
	for _, c := range open {
		c.done.Done(c.ticket, maybe)
	}
	return nil
}

func (f *fake) payloads() []string {
	var out []string
	for _, c := range f.mu.calls {
		out = append(out, c.payload)
	}
	return out
}

func (f *fake) lines() []int64 {
	var out []int64
	for _, c := range f.mu.calls {
		out = append(out, c.line)
	}
	return slices.Clip(out)
}

var (
	maybe   = &fdengine.CallError{Fate: carry.MaybeExecuted, Sends: 1, Cause: errors.New("connection reset")}
	notSent = &fdengine.CallError{Fate: carry.NotSent, Class: fdengine.ErrUnavailable}
	refused = serverError("OOM command not allowed")
)

// serverError is an error reply from a server. Its fate is Answered, as in the real clients.
type serverError string

func (e serverError) Error() string  { return string(e) }
func (serverError) Fate() carry.Fate { return carry.Answered }
