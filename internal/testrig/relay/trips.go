package relay

import (
	"slices"
	"sync"
	"testing"
	"time"
)

const (
	shortestRound = 10 * time.Millisecond
	longestRound  = 128 * shortestRound
	roundBytes    = 64 << 20 // the most that one link delivers in a round
)

// Trips counts the longest chain of round trips on any number of links and relays: requests that
// were each sent only after the reply to the last. It knows no protocol, and does not count TCP's
// handshakes. The zero value is ready for use:
//
//	var trips relay.Trips
//	p := relay.Start(t, server, relay.Options{OnLink: trips.Watch}) // or StartGroup
//	trips.AtMost(t, 2, func() func() {
//		c := connect(p.Addr()) // not counted
//		return func() { c.sendBatch() }
//	})
//
// It holds all replies and delivers them in rounds, so a chain of n needs n rounds on any machine.
// A slow machine can only raise the count, by spreading independent requests over several rounds,
// and longer rounds undo that.
type Trips struct {
	mu struct {
		sync.Mutex
		links   []*Link
		holding bool
	}
}

// Watch adds l to the links that are counted. Pass it as OnLink. The link must not be direct, and
// its replies must not be frozen or thawed during a count.
func (t *Trips) Watch(l *Link) {
	l.far.Out().SetBuffer(roundBytes)

	t.mu.Lock()
	defer t.mu.Unlock()
	t.mu.links = append(t.mu.links, l)
	if t.mu.holding {
		l.Freeze(Replies)
	}
}

// AtMost fails the test if an operation needs more than limit round trips, and returns their count.
// prepare sets the operation up, uncounted, and returns it. Both are repeated with longer rounds
// while the count is above limit, so prepare must undo what an earlier run has cached or stored.
func (t *Trips) AtMost(tb testing.TB, limit int, prepare func() (operation func())) (n int) {
	tb.Helper()
	for round := shortestRound; round <= longestRound; round *= 2 {
		n = t.count(round, limit, prepare())
		if n == 0 {
			tb.Fatal("the operation made no round trip on a watched link")
		}
		if n <= limit {
			return n
		}
	}
	tb.Fatalf("%d round trips, want at most %d", n, limit)
	return n
}

// count runs operation, and returns the number of rounds that delivered replies after new requests.
// Above limit it shortens the rounds, to finish soon.
func (t *Trips) count(round time.Duration, limit int, operation func()) (n int) {
	t.hold(true)
	defer t.hold(false)
	counted := requestBytes(t.links())

	var rounds sync.WaitGroup
	defer rounds.Wait()
	done := make(chan struct{})
	defer close(done)
	rounds.Go(func() {
		for {
			select {
			case <-done:
				return
			case <-time.After(round):
			}

			if requested, delivered := deliver(t.links()); delivered && requested > counted {
				counted = requested
				n++
			}
			if n > limit {
				round = time.Millisecond
			}
		}
	})

	operation()
	return // n is final once the deferred calls have run
}

// deliver releases the replies that links hold, and reports whether there were any. requested is
// the size of all requests before that.
func deliver(links []*Link) (requested int64, delivered bool) {
	// Fix all offsets first: a reply on one link can cause a request and its reply on the next.
	ends := make([]int64, len(links))
	for i, l := range links {
		ended := l.replies.ended.Load() || l.ctx.Err() != nil
		ends[i] = l.far.Out().Accepted()
		delivered = delivered || ends[i] > l.far.Out().Taken()
		if ended {
			ends[i] = -1 // a stall would hold the FIN
		}
	}
	requested = requestBytes(links)

	for i, l := range links {
		l.far.Out().StallAt(ends[i])
	}
	return requested, delivered
}

func requestBytes(links []*Link) (n int64) {
	for _, l := range links {
		n += l.near.Out().Accepted()
	}
	return n
}

func (t *Trips) links() []*Link {
	t.mu.Lock()
	defer t.mu.Unlock()
	return slices.Clone(t.mu.links)
}

// hold begins or ends the holding of replies, on future links too.
func (t *Trips) hold(on bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.mu.holding = on
	for _, l := range t.mu.links {
		if on {
			l.Freeze(Replies)
		} else {
			l.Thaw(Replies)
		}
	}
}
