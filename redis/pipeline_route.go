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

// nodeFor returns the primary for cmd, a known command. It returns nil if cmd needs the router: to
// be wrapped, split or sent to several masters, or because it has no key and must go to a master
// that is connected when the pipeline is sent.
func (e *encodedRoute) nodeFor(cmd *Cmd) *node {
	if e.only != nil {
		return e.only
	}
	key, ok := cmd.entry.FirstKey(&cmd.args)
	if !ok || cmd.entry.Scope != command.OneMaster || cmd.entry.Script || cmd.entry.Unchecked || cmd.needsSplit() {
		return nil
	}
	return e.shards.at(key)
}

// stale reports whether the router would no longer send the commands where nodeFor did.
func (e *encodedRoute) stale() bool {
	if e.only != nil {
		return false
	}
	return e.router.shards.Load() != e.shards || e.router.closing.Load()
}
