package server

import "github.com/fdengine/fullduplex/jobs/internal/queue"

// snapshot returns the leader's state, and lets writes proceed while it copies the job records.
func (s *Server) snapshot() (c *queue.Snapshot, err error) {
	err = s.node.Read(s.node.Term()).DoThen(func(state *queue.State) func() {
		finish := state.BeginSnapshot()
		return func() { c = finish(func(step func()) { s.node.View(func(*queue.State) { step() }) }) }
	})
	if err != nil && c != nil {
		c.Release()
	}
	return c, err
}
