package server

import (
	"github.com/fdengine/fullduplex/jobs/internal/queue"
	"github.com/fdengine/fullduplex/jobs/wire"
)

// watches holds the jobs whose end a connection waits for. The server's lock guards ids and ended.
// Unlike other pushes, these notifications are never dropped, since wire.MaxWatches bounds their
// number.
type watches struct {
	ids   map[string]struct{}
	ended []string      // ids of ended jobs whose notification is not yet written
	wake  chan struct{} // signals the writer goroutine that the ended slice is not empty
}

// watch handles a WATCH request. The caller holds the state's lock, so the job cannot end before
// the watch is registered.
func (c *conn) watch(state *queue.State, id string) (job func() *wire.Record, err error) {
	brief := state.GetBrief(id)
	if brief == nil || brief.State.HasEnded() {
		return state.BeginGet(id), nil
	}
	s, w := c.s, &c.watches
	s.mu.Lock()
	defer s.mu.Unlock()
	if _, known := w.ids[id]; !known && len(w.ids)+len(w.ended) >= wire.MaxWatches {
		return nil, wire.Refuse(wire.Full, "this connection waits for %d jobs, which is the limit", wire.MaxWatches)
	}
	if s.mu.watchers[id] == nil {
		s.mu.watchers[id] = map[*conn]struct{}{}
	}
	w.ids[id], s.mu.watchers[id][c] = struct{}{}, struct{}{}
	return func() *wire.Record { return brief }, nil
}

// unwatch is the reply to an UNWATCH. It removes the watches on the writer goroutine, so that it
// runs after earlier WATCH requests.
type unwatch struct {
	c   *conn
	ids []string
}

func (u unwatch) append(dst []byte) []byte {
	u.c.s.mu.Lock()
	defer u.c.s.mu.Unlock()
	for _, id := range u.ids {
		u.c.unwatchLocked(id)
	}
	return wire.AppendOK(dst)
}

// unwatchLocked removes the connection's watch on job id. The caller must hold the server's lock.
func (c *conn) unwatchLocked(id string) {
	watchers := c.s.mu.watchers
	delete(c.watches.ids, id)
	delete(watchers[id], c)
	if len(watchers[id]) == 0 {
		delete(watchers, id)
	}
}

// notifyWatchersLocked queues a notification for each connection that watches job id, which has
// just ended, and removes those watches.
func (s *Server) notifyWatchersLocked(id string) {
	for c := range s.mu.watchers[id] {
		c.unwatchLocked(id)
		c.watches.ended = append(c.watches.ended, id)
		select {
		case c.watches.wake <- struct{}{}:
		default:
		}
	}
}

// appendWatched appends a push message to dst for each watched job that has ended since the last
// call.
func (c *conn) appendWatched(dst []byte) []byte {
	c.s.mu.Lock()
	ended := c.watches.ended
	c.watches.ended = nil
	c.s.mu.Unlock()
	for _, id := range ended {
		dst = wire.AppendEvent(dst, &wire.Event{Kind: wire.Watched, ID: id})
	}
	return dst
}
