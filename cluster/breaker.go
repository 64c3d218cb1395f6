package cluster

import (
	"cmp"
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/fdengine/fullduplex/fdengine"
)

// Breaker is a circuit breaker that fails commands immediately while no server is available, for
// front ends that cannot afford to wait. Use its Gate method as fdengine.Options.Gate and the
// Breaker itself as the Observer of the same engine. Set the fields before creating the engine. All
// methods are safe for concurrent use.
//
// The breaker opens (starts to reject commands) once dials have kept failing for some time (After).
// It closes at the next successful handshake. The engine dials only while commands are waiting, so
// an open breaker lets one command through at a fixed interval (Every) to cause a dial. What
// happens to that command does not affect the interval.
type Breaker struct {
	// After is how long dials must keep failing before the breaker starts to reject commands. The
	// default is 1 s.
	After time.Duration
	// Every is how often the breaker lets one command through while it rejects the others. A client
	// dials only when it has a command to send, so this is how it finds that the server is back.
	// The default is 1 s.
	Every time.Duration
	// Next, if not nil, is a further Observer to which the breaker forwards every engine event.
	Next fdengine.Observer

	open atomic.Bool
	mu   struct {
		sync.Mutex
		failingSince time.Time // when dials began to fail; zero if the last dial succeeded
		err          error     // error of the most recent failed dial
		nextProbe    time.Time // when the breaker next lets a command through while it rejects the others
	}
}

// Gate implements fdengine.Options.Gate: it returns nil to admit a command, or an error to reject
// it unsent while the breaker is open. The error wraps both fdengine.ErrUnavailable and the error
// of the last dial, such as ErrClusterNotReady while the servers elect a primary.
func (b *Breaker) Gate(context.Context, fdengine.Command) error {
	if !b.open.Load() {
		return nil
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	now := time.Now()
	if b.mu.failingSince.IsZero() || !now.Before(b.mu.nextProbe) {
		b.mu.nextProbe = now.Add(b.every())
		return nil
	}
	return fmt.Errorf("%w for %v: %w", fdengine.ErrUnavailable, now.Sub(b.mu.failingSince).Round(time.Millisecond), b.mu.err)
}

// Observe updates the breaker from the engine's connection events, and forwards every event to
// b.Next.
func (b *Breaker) Observe(e fdengine.Event) {
	switch e.Kind {
	case fdengine.EventSessionStart:
		b.mu.Lock()
		b.mu.failingSince, b.mu.err = time.Time{}, nil
		b.open.Store(false)
		b.mu.Unlock()
	case fdengine.EventLeaseFailed:
		b.recordFailure(e.Err)
	}
	if b.Next != nil {
		b.Next.Observe(e)
	}
}

func (b *Breaker) recordFailure(err error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	now := time.Now()
	if b.mu.failingSince.IsZero() {
		b.mu.failingSince = now
	}
	b.mu.err = err
	if !b.open.Load() && now.Sub(b.mu.failingSince) >= cmp.Or(b.After, time.Second) {
		b.mu.nextProbe = now.Add(b.every())
		b.open.Store(true)
	}
}

func (b *Breaker) every() time.Duration { return cmp.Or(b.Every, time.Second) }
