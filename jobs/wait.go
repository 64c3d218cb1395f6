package jobs

import (
	"context"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/fdengine/fullduplex/jobs/wire"
)

// Wait returns the job once it is done, failed or canceled; check its State. It survives failovers,
// even with Options.FailFast, does not poll for the job, and does not delay the Client's other calls.
// If the job is retried or replaced before its end is read, Wait continues until the next end.
//
// Errors: [ErrNotFound], also once the job's retention has passed; [ErrFull] if the Client already
// waits for wire.MaxWatches other jobs; ctx.Err(); and those of an outage.
func (c *Client) Wait(ctx context.Context, id string) (*Record, error) {
	id = strings.Clone(id) // the watch can outlive the call, and id may alias a reused buffer
	waits, watched := c.o.waits, true
	w, patient := waits.enter(id), c.withoutFailFast()
	defer func() { waits.leave(id, w, watched) }()
	for {
		j, err := do(ctx, patient, wire.Watch{ID: id}, wire.ReadJob)
		switch {
		case err != nil:
			return nil, err
		case j == nil:
			watched = false
			return nil, wire.Refuse(wire.NoJob, "no job has the id %.128q", id)
		case j.State.HasEnded():
			watched = false
			return j, nil
		}
		select {
		case <-w.wake:
		case err := <-w.failed:
			return nil, err
		case <-c.engine.Done(): // the next request fails with the reason for the shutdown
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
}

func (c *Client) withoutFailFast() *Client {
	view := *c
	view.o.FailFast = false
	return &view
}

// waiter is one call of Wait.
type waiter struct {
	wake   chan struct{} // signals that the job may have ended, or that the server may have lost the watch
	failed chan error
}

// waits tracks the pending calls of Wait on one Client.
type waits struct {
	begun chan struct{} // signals tendWaits that a Wait has begun
	mu    struct {
		sync.Mutex
		byID      map[string]map[*waiter]struct{}
		abandoned map[string]struct{} // ids of jobs that no Wait call needs any more, but that the server may still watch
	}
}

func newWaits() *waits {
	ws := &waits{begun: make(chan struct{}, 1)}
	ws.mu.byID, ws.mu.abandoned = map[string]map[*waiter]struct{}{}, map[string]struct{}{}
	return ws
}

// offer sends value on c without blocking. It drops the value if c is full.
func offer[T any](c chan<- T, value T) {
	select {
	case c <- value:
	default:
	}
}

func (ws *waits) enter(id string) *waiter {
	w := &waiter{make(chan struct{}, 1), make(chan error, 1)}
	ws.mu.Lock()
	defer ws.mu.Unlock()
	if ws.mu.byID[id] == nil {
		ws.mu.byID[id] = map[*waiter]struct{}{}
	}
	ws.mu.byID[id][w] = struct{}{}
	offer(ws.begun, struct{}{})
	return w
}

func (ws *waits) leave(id string, w *waiter, watched bool) {
	ws.mu.Lock()
	defer ws.mu.Unlock()
	if watched {
		ws.mu.abandoned[id] = struct{}{}
	}
	delete(ws.mu.byID[id], w)
	if len(ws.mu.byID[id]) == 0 {
		delete(ws.mu.byID, id)
	}
}

func (ws *waits) wake(ids ...string) {
	ws.mu.Lock()
	defer ws.mu.Unlock()
	for _, id := range ids {
		for w := range ws.mu.byID[id] {
			offer(w.wake, struct{}{})
		}
	}
}

func (ws *waits) each(do func(*waiter)) {
	ws.mu.Lock()
	defer ws.mu.Unlock()
	for _, waiters := range ws.mu.byID {
		for w := range waiters {
			do(w)
		}
	}
}

// takeAbandoned returns the ids to unwatch, and whether any call is waiting.
func (ws *waits) takeAbandoned() (ids []string, waiting bool) {
	ws.mu.Lock()
	defer ws.mu.Unlock()
	ids = slices.DeleteFunc(slices.Collect(maps.Keys(ws.mu.abandoned)), func(id string) bool { return ws.mu.byID[id] != nil })
	for _, id := range ids {
		delete(ws.mu.abandoned, id)
	}
	return ids, len(ws.mu.byID) > 0
}

// tendWaits runs until the engine closes, and removes abandoned watches. While any Wait is pending,
// it also sends one request per second, so that the engine notices a lost connection or leader and
// reconnects. The new connection's Gap event then makes each Wait watch its job again.
func (c *Client) tendWaits() {
	ws, ctx := c.o.waits, context.Background() // requests return at the latest when the engine closes
	for next := (<-chan time.Time)(nil); ; {
		select {
		case <-c.engine.Done():
			return
		case <-ws.begun:
			if next == nil {
				next = time.After(time.Second)
			}
			continue
		case <-next:
			next = nil
		}
		abandoned, waiting := ws.takeAbandoned()
		for ids := range slices.Chunk(abandoned, wire.MaxCount) {
			_ = c.ok(ctx, wire.Unwatch{IDs: ids}) // a failure is harmless, since watches die with their connection
			ws.wake(ids...)                       // a Wait that began during the UNWATCH may have lost its watch, so make it watch again
		}
		if !waiting {
			continue
		}
		if _, err := c.withoutFailFast().BriefStats(ctx); err != nil {
			ws.each(func(w *waiter) { offer(w.failed, err) })
		}
		next = time.After(time.Second)
	}
}
