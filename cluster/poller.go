package cluster

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"time"

	"github.com/fdengine/fullduplex/panics"
	"github.com/fdengine/fullduplex/pool"
)

// poller runs a discovery query repeatedly on one goroutine. Each run is a round. Rounds never
// overlap, and all callers that wait for a round share its result. The poller is idle until the
// first call of trigger or wait.
type poller[T any] struct {
	// poll performs one round. Only the poller's goroutine calls it, so state that only poll uses
	// needs no lock. Without a trigger, the next round is due after interval, shortened at random
	// by up to a quarter.
	poll func(ctx context.Context) (answer T, interval time.Duration, err error)
	// pace returns the minimum gap between the starts of two rounds, and the maximum random delay
	// added before each round so that many clients do not poll in lockstep.
	pace func() (gap, jitter time.Duration)

	ctx    context.Context // canceled to stop the poller
	cancel context.CancelFunc
	done   chan struct{}
	wake   chan struct{} // capacity 1; holds a value while a round is requested

	mu struct {
		sync.Mutex
		next    *round[T] // the round that starts next; never nil
		current *round[T] // the round in progress, or nil
	}
}

// round holds the result of one poll, shared by all callers that wait for it.
type round[T any] struct {
	done   chan struct{} // closed once answer and err are set
	answer T
	err    error
}

func newRound[T any]() *round[T] { return &round[T]{done: make(chan struct{})} }

func (r *poller[T]) start() {
	r.ctx, r.cancel = context.WithCancel(context.Background())
	r.done, r.wake = make(chan struct{}), make(chan struct{}, 1)
	r.mu.next = newRound[T]()
	go r.run()
}

// trigger requests a new round. It never blocks.
func (r *poller[T]) trigger() {
	select {
	case r.wake <- struct{}{}:
	default:
	}
}

// wait triggers a round that starts after the call, and returns its result. If joinCurrent is set
// and a round is in progress, it returns the result of that round instead. Set joinCurrent only if
// the caller has no earlier result that it suspects to be stale.
func (r *poller[T]) wait(ctx context.Context, joinCurrent bool) (answer T, err error) {
	r.mu.Lock()
	next := r.mu.current
	if !joinCurrent || next == nil {
		next = r.mu.next
		r.trigger()
	}
	r.mu.Unlock()
	select {
	case <-next.done:
		return next.answer, next.err
	case <-ctx.Done():
		return answer, ctx.Err()
	case <-r.ctx.Done():
		return answer, ErrClosed
	}
}

// run is the poller's goroutine. It starts a round whenever one is requested or due, until r.ctx is
// canceled.
func (r *poller[T]) run() {
	defer close(r.done)
	var began time.Time
	var due <-chan time.Time
	for {
		select {
		case <-r.wake:
		case <-due:
		case <-r.ctx.Done():
			return
		}
		gap, jitter := r.pace()
		select {
		case <-time.After(max(gap-time.Since(began), 0) + rand.N(jitter+1)):
		case <-r.ctx.Done():
			return
		}
		r.mu.Lock()
		current := r.mu.next
		r.mu.next, r.mu.current = newRound[T](), current
		select { // this round satisfies all triggers so far
		case <-r.wake:
		default:
		}
		r.mu.Unlock()
		began = time.Now()
		var interval time.Duration
		current.answer, interval, current.err = r.poll(r.ctx)
		close(current.done)
		r.mu.Lock()
		r.mu.current = nil
		r.mu.Unlock()
		due = time.After(interval - rand.N(interval/4+1))
	}
}

// result is the answer or error from querying one server.
type result[T any] struct {
	answer T
	err    error
}

// errNoAnswer is the result of a server that had not replied when askAll returned.
var errNoAnswer = errors.New("no answer in time")

// askAll calls ask for all addrs concurrently, and returns the results in the order of addrs. It
// waits at most for limit, and at most 100 ms more once enough returns true for the results so far.
// Servers that have not replied by then get errNoAnswer.
//
// ask may be user code. Each call runs on its own goroutine, which outlives askAll if ask ignores
// its context.
func askAll[T any](ctx context.Context, addrs []string, limit time.Duration,
	ask func(ctx context.Context, addr string) (T, error), enough func([]result[T]) bool) []result[T] {
	const grace = 100 * time.Millisecond
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	type outcome struct {
		i int
		result[T]
	}
	outcomes := make(chan outcome, len(addrs))
	all := make([]result[T], len(addrs))
	for i, addr := range addrs {
		all[i].err = fmt.Errorf("%s: %w", addr, errNoAnswer)
		go func() {
			o := outcome{i: i}
			o.err = panics.Isolate("Ask", func() (err error) { o.answer, err = ask(ctx, addr); return err })
			// Add the address to the error, unless it is a dial error that already includes it.
			if o.err != nil && !strings.Contains(fmt.Sprint(o.err), " "+addr+": ") {
				o.err = fmt.Errorf("%s: %w", addr, o.err)
			}
			outcomes <- o
		}()
	}
	var graceOver <-chan time.Time
	for range addrs {
		select {
		case o := <-outcomes:
			all[o.i] = o.result
			if graceOver == nil && enough(all) {
				graceOver = time.After(grace)
			}
		case <-graceOver:
			return all
		case <-ctx.Done():
			return all
		}
	}
	return all
}

// splitResults returns the successful answers in all, and a joined error that explains the
// failures. The error is permanent (see pool.Permanent) only if every server failed permanently;
// otherwise the permanent errors are left out.
func splitResults[T any](all []result[T]) (good []T, cause error) {
	if len(all) == 0 {
		return nil, pool.Permanent(errors.New("cluster: no address to query"))
	}
	var transient, permanent []error
	for _, s := range all {
		switch {
		case s.err == nil:
			good = append(good, s.answer)
		case pool.IsPermanent(s.err):
			permanent = append(permanent, s.err)
		default:
			transient = append(transient, s.err)
		}
	}
	if len(transient)+len(good) > 0 {
		return good, errors.Join(transient...)
	}
	return nil, errors.Join(permanent...)
}

// debounce delays the acceptance of answers that are worse than the known state. Such answers
// usually come from servers that have just restarted or are partitioned, so they are accepted only
// if no better answer arrives for some time.
type debounce struct{ since time.Time }

// accept records an answer and reports whether to use it. An answer that is not worse is always
// accepted and resets the timer. A worse one is accepted once all answers have been worse for
// delay.
func (d *debounce) accept(worse bool, delay time.Duration) bool {
	if !worse {
		d.since = time.Time{}
		return true
	}
	if d.since.IsZero() {
		d.since = time.Now()
	}
	return time.Since(d.since) >= delay
}
