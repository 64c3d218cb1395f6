package cluster

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/fdengine/fullduplex/internal/dialctx"
	"github.com/fdengine/fullduplex/internal/netdial"
	"github.com/fdengine/fullduplex/panics"
	"github.com/fdengine/fullduplex/pool"
)

// poller runs a discovery query repeatedly on one goroutine. Each run is a round. Rounds never
// overlap, and all callers that wait for a round share its result. The poller is idle until the
// first call of trigger or wait.
type poller[T any] struct {
	// poll queries the servers once. Its interval result is the time until the next periodic call,
	// which the poller shortens at random by up to a quarter. Only the poller's goroutine calls
	// this function, so state that nothing else uses needs no lock.
	poll func(ctx context.Context) (answer T, interval time.Duration, err error)
	// pace returns the minimum gap between the starts of two polls, and the maximum random delay
	// added before each poll so that many clients do not poll in lockstep.
	pace func() (gap, jitter time.Duration)

	ctx    context.Context // canceled to stop the poller
	cancel context.CancelFunc
	done   chan struct{}
	trace  *dialctx.Trace // records unanswered TLS handshakes in the dials of all polls
	// wake signals the poller's goroutine to poll. Its capacity is 1, so that requests coalesce.
	wake chan struct{}

	mu struct {
		sync.Mutex
		// next is where the next poll to start will store its result. Callers that need a fresh
		// answer take this pointer and wait for its done channel. It is never nil.
		next    *round[T]
		current *round[T] // receives the result of the running poll; nil if none is running
		// refused is the last poll's error if some servers refused the client, as for a wrong
		// password, and the rest did not answer. Otherwise it is nil.
		refused *partlyRefused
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
	r.ctx, r.trace = dialctx.WithTrace(netdial.ForDiscovery(r.ctx, false))
	r.done, r.wake = make(chan struct{}), make(chan struct{}, 1)
	r.mu.next = newRound[T]()
	go r.run()
}

// trigger asks the poller's goroutine to query the servers again. It never blocks.
func (r *poller[T]) trigger() {
	select {
	case r.wake <- struct{}{}:
	default:
	}
}

// wait requests a new poll of the servers and returns its result. With joinCurrent, it accepts the
// result of a poll that is already running. A caller whose last result was stale must pass false,
// because a poll that started earlier may be just as stale.
func (r *poller[T]) wait(ctx context.Context, joinCurrent bool) (answer T, err error) {
	r.mu.Lock()
	next := r.mu.current
	if !joinCurrent || next == nil {
		next = r.mu.next
		r.trigger()
	}
	refused := r.mu.refused
	r.mu.Unlock()
	waiter := dialctx.TraceOf(ctx)
	waiter.Follow(r.trace)
	// If a server refused the client in the last poll, as for a wrong password, return that error
	// shortly before ctx expires. Otherwise a server that never replies could delay the new poll
	// past the deadline, and the caller would see only a timeout.
	var expiring <-chan time.Time
	if deadline, ok := dialctx.Deadline(ctx); ok && refused != nil {
		expiring = time.After(time.Until(deadline) / 10 * 9)
	}
	select {
	case <-expiring:
		return answer, refused
	case <-next.done:
		waiter.Follow(nil)
		return next.answer, next.err
	case <-ctx.Done():
		return answer, ctx.Err()
	case <-r.ctx.Done():
		return answer, ErrClosed
	}
}

// run is the poller's goroutine. It queries the servers on request and periodically, and publishes
// each result to the callers that wait for it, until r.ctx is canceled.
func (r *poller[T]) run() {
	defer close(r.done)
	var began time.Time
	var due <-chan time.Time
	accepted := false // a poll has succeeded
	ctx := context.WithValue(r.ctx, firstPoll{}, true)
	for {
		select {
		case <-r.wake:
		case <-due:
		case <-r.ctx.Done():
			return
		}
		gap, jitter := r.pace()
		if pause := max(gap-time.Since(began), 0) + rand.N(jitter+1); pause > 0 {
			select {
			case <-time.After(pause):
			case <-r.ctx.Done():
			}
		}
		if r.ctx.Err() != nil {
			return
		}
		r.mu.Lock()
		current := r.mu.next
		r.mu.next, r.mu.current = newRound[T](), current
		select { // discard any pending request for a poll, since one is starting now
		case <-r.wake:
		default:
		}
		r.mu.Unlock()
		began = time.Now()
		var interval time.Duration
		current.answer, interval, current.err = r.poll(ctx)
		refused, _ := errors.AsType[*partlyRefused](current.err)
		accepted = accepted || current.err == nil
		if refused != nil && accepted {
			refused.refusal = nil // the client's settings have worked, so the fault may be that server's
		}
		r.mu.Lock()
		r.mu.current, r.mu.refused = nil, refused
		r.mu.Unlock()
		close(current.done)
		ctx = netdial.ForDiscovery(r.ctx, current.err != nil)
		due = time.After(interval - rand.N(interval/4+1))
	}
}

// result is the answer or error from querying one server.
type result[T any] struct {
	answer T
	err    error
}

// firstPoll is the key of a context value that marks the first poll of a poller.
type firstPoll struct{}

// refusalGrace is how long the first poll waits for a successful answer after one server has
// refused the client, so that callers learn of a wrong password early. Later polls wait the full
// timeout for slow servers.
const refusalGrace = 300 * time.Millisecond

// errNoAnswer is the result of a server that had not replied when the wait for answers ended.
var errNoAnswer = errors.New("no answer in time")

// askAll calls ask for all addrs concurrently, and returns the results in the same order. Servers
// that do not reply within limit get the error errNoAnswer. It stops waiting early once the enough
// callback reports that the results so far are sufficient.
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
	traces := make([]*dialctx.Trace, len(addrs))
	defer func() {
		for i, s := range all {
			if errors.Is(s.err, errNoAnswer) || errors.Is(s.err, context.DeadlineExceeded) {
				all[i].err = traces[i].Explain(s.err)
			}
		}
	}()
	for i, addr := range addrs {
		all[i].err = fmt.Errorf("%s: %w", addr, errNoAnswer)
		ctx, trace := dialctx.WithTrace(ctx)
		traces[i] = trace
		// ask may be user code. If it ignores its context, this goroutine outlives askAll.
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
	var graceOver, refusalOver <-chan time.Time
	first := ctx.Value(firstPoll{}) != nil
	for range addrs {
		select {
		case o := <-outcomes:
			all[o.i] = o.result
			if graceOver == nil && enough(all) {
				graceOver = time.After(grace) // the answers suffice; wait only briefly for the others
			}
			if o.err == nil {
				first, refusalOver = false, nil
			} else if first && refusedDial(o.err) {
				first, refusalOver = false, time.After(refusalGrace)
			}
		case <-refusalOver:
			return all
		case <-graceOver:
			return all
		case <-ctx.Done():
			return all
		}
	}
	return all
}

// splitResults separates the successful answers from the failures, which it joins into one error.
// That error is permanent (see pool.Permanent) only if every server failed permanently.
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
	if len(transient)+len(good) == 0 {
		return nil, errors.Join(permanent...)
	}
	permanent = slices.DeleteFunc(permanent, func(err error) bool { return !refusedDial(err) })
	// Not every server failed permanently, so the returned error must not be marked permanent: that
	// would stop the callers from retrying.
	if len(good) > 0 || len(permanent) == 0 {
		return good, errors.Join(transient...)
	}
	for i, err := range transient {
		// Keep only the text of a query's timeout error, or a caller would mistake it for the
		// expiry of its own context.
		if errors.Is(err, context.DeadlineExceeded) {
			transient[i] = errors.New(err.Error())
		}
	}
	refusal := permanent[0]
	for pool.IsPermanent(refusal) {
		refusal = errors.Unwrap(refusal)
	}
	return nil, &partlyRefused{errors.Join(append(permanent, transient...)...), refusal, errors.Join(transient...)}
}

// refusedDial reports whether err is a permanent failure to set up a connection, such as a wrong
// password or a bad certificate.
func refusedDial(err error) bool {
	return pool.IsPermanent(err) && errors.As(err, new(*pool.DialError))
}

// partlyRefused reports that some servers refused the client, as for a wrong password, and the others
// did not answer. It is not permanent, because one of those may work later.
type partlyRefused struct {
	all     error // all servers' errors; supplies the error text
	refusal error // the first refusal, without pool.Permanent so that callers retry; may be nil
	others  error // the errors of the servers that did not refuse
}

func (e *partlyRefused) Error() string { return e.all.Error() }
func (e *partlyRefused) Unwrap() error { return errors.Join(e.refusal, e.others) }

// debounce is a timer that delays trusting a suspicious answer, such as a topology with fewer slots
// than the known one. Such answers usually come from servers that have just restarted or are
// partitioned, so they are accepted only if they persist for some time.
type debounce struct{ since time.Time }

// accept reports whether to use the latest answer from the servers. A normal answer is accepted at
// once. A suspicious one, for which the worse argument is true, is accepted only when all answers
// have been suspicious for at least the given delay.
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
