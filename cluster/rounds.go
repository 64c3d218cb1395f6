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

// rounds asks one question again and again: on one goroutine, one round at a time, and each answer
// is shared by all who waited for it when its round began. It asks nothing before there is a reason.
type rounds[T any] struct {
	// ask is one round. Only the goroutine calls it, which so owns what it touches. The next
	// round begins without a reason when again is over, or up to a quarter earlier.
	ask func(ctx context.Context) (answer T, again time.Duration, err error)
	// pace returns how far apart rounds begin, and the bound of a random delay before each, so that
	// many clients do not ask in step.
	pace func() (gap, jitter time.Duration)

	ctx    context.Context // ends with close
	cancel context.CancelFunc
	done   chan struct{}
	wake   chan struct{} // cap 1: there is a reason to ask

	mu struct {
		sync.Mutex
		next *round[T] // has not begun
		now  *round[T] // has not ended; nil: there is none
	}
}

type round[T any] struct {
	over   chan struct{} // closed when the rest is set
	answer T
	err    error
}

func newRound[T any]() *round[T] { return &round[T]{over: make(chan struct{})} }

func (r *rounds[T]) start() {
	r.ctx, r.cancel = context.WithCancel(context.Background())
	r.done, r.wake = make(chan struct{}), make(chan struct{}, 1)
	r.mu.next = newRound[T]()
	go r.run()
}

// soon is a reason to ask. It never blocks.
func (r *rounds[T]) soon() {
	select {
	case r.wake <- struct{}{}:
	default:
	}
}

// wait returns the answer of a round that begins after now; of the one under way, if any, for who knows
// nothing yet that could be out of date.
func (r *rounds[T]) wait(ctx context.Context, first bool) (answer T, err error) {
	r.mu.Lock()
	next := r.mu.now
	if !first || next == nil {
		next = r.mu.next
		r.soon()
	}
	r.mu.Unlock()
	select {
	case <-next.over:
		return next.answer, next.err
	case <-ctx.Done():
		return answer, ctx.Err()
	case <-r.ctx.Done():
		return answer, ErrClosed
	}
}

func (r *rounds[T]) run() {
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
		now := r.mu.next
		r.mu.next, r.mu.now = newRound[T](), now
		select { // this round is the answer to all reasons so far
		case <-r.wake:
		default:
		}
		r.mu.Unlock()
		began = time.Now()
		var again time.Duration
		now.answer, again, now.err = r.ask(r.ctx)
		close(now.over)
		r.mu.Lock()
		r.mu.now = nil
		r.mu.Unlock()
		due = time.After(again - rand.N(again/4+1))
	}
}

// said is what came of asking one server.
type said[T any] struct {
	answer T
	err    error
}

var errSilent = errors.New("no answer in time")

// askAll asks all addresses at once and returns what they said, in that order. It waits for those
// that hang until limit, but only for grace once enough holds for what there is. ask may be anybody's
// code: it has a goroutine of its own, which may outlive the call if it ignores its ctx.
func askAll[T any](ctx context.Context, addrs []string, limit time.Duration,
	ask func(ctx context.Context, addr string) (T, error), enough func([]said[T]) bool) []said[T] {
	const grace = 100 * time.Millisecond
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	type outcome struct {
		i int
		said[T]
	}
	outcomes := make(chan outcome, len(addrs))
	all := make([]said[T], len(addrs))
	for i, addr := range addrs {
		all[i].err = fmt.Errorf("%s: %w", addr, errSilent)
		go func() {
			o := outcome{i: i}
			o.err = panics.Isolate("Ask", func() (err error) { o.answer, err = ask(ctx, addr); return err })
			if o.err != nil && !strings.Contains(fmt.Sprint(o.err), " "+addr+": ") { // a dial error names it already
				o.err = fmt.Errorf("%s: %w", addr, o.err)
			}
			outcomes <- o
		}()
	}
	var late <-chan time.Time
	for range addrs {
		select {
		case o := <-outcomes:
			all[o.i] = o.said
			if late == nil && enough(all) {
				late = time.After(grace)
			}
		case <-late:
			return all
		case <-ctx.Done():
			return all
		}
	}
	return all
}

// answers splits what was said into the answers and the reason why there is none. That will not heal
// by asking again (see pool.Permanent) only when all said so.
func answers[T any](all []said[T]) (good []T, why error) {
	var passing, permanent []error
	for _, s := range all {
		switch {
		case s.err == nil:
			good = append(good, s.answer)
		case pool.IsPermanent(s.err):
			permanent = append(permanent, s.err)
		default:
			passing = append(passing, s.err)
		}
	}
	if len(passing)+len(good) > 0 {
		return good, errors.Join(passing...)
	}
	return nil, errors.Join(permanent...)
}

// doubt is about answers that are worse than what is known. They come from servers that have just
// restarted or were cut off, so they are believed only when nothing better has come for long.
type doubt struct{ since time.Time }

func (d *doubt) believe(worse bool, long time.Duration) bool {
	if !worse {
		d.since = time.Time{}
		return true
	}
	if d.since.IsZero() {
		d.since = time.Now()
	}
	return time.Since(d.since) >= long
}
