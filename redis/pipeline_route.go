package redis

import "github.com/fdengine/fullduplex/redis/internal/command"

// encodedRoute picks the primary for each command of a pre-encoded pipeline, as the command is
// queued. Either only is set, or router and shards are.
type encodedRoute struct {
	only   *node
	router *router
	shards *shards // one slot map for the whole pipeline, so that a key's commands stay together
}

// routeBySlot returns the route that follows the current slot map. ok is false until there is one.
func (r *router) routeBySlot() (route encodedRoute, ok bool) {
	s := r.shards.Load()
	return encodedRoute{router: r, shards: s}, s.Covered() > 0
}

// nodeFor returns the primary for cmd, a known command, or nil if cmd needs the router.
func (e *encodedRoute) nodeFor(cmd *Cmd) *node {
	if e.only != nil {
		return e.only
	}
	return e.shards.plainOwner(cmd)
}

// plainOwner returns the master that owns the key of cmd. It returns nil if the router must wrap
// cmd, split it or send it to several masters. It also does if cmd has no key, because the router
// then picks a master that is connected when the pipeline is sent.
func (s *shards) plainOwner(cmd *Cmd) *node {
	e := cmd.entry
	key, ok := e.FirstKey(&cmd.args)
	if !ok || e.Scope != command.OneMaster || e.Script || e.Unchecked || cmd.needsSplit() {
		return nil
	}
	return s.at(key)
}

// stale reports whether the router would no longer send the commands where nodeFor did.
func (e *encodedRoute) stale() bool {
	if e.only != nil {
		return false
	}
	return e.router.shards.Load() != e.shards || e.router.closing.Load()
}
