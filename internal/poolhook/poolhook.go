// Package poolhook holds what the module's clients ask of a pool outside its API.
package poolhook

import "context"

// KillResult is the outcome of [Killer.Kill].
type KillResult uint8

const (
	// Failed means that the sessions may be alive, and that a handshake might kill them.
	Failed KillResult = iota
	// Unkillable means that some may be alive, but that a handshake would do no better.
	Unkillable
	// Killed means that the server has none of the sessions any more.
	Killed
)

// Killer fences a pool's lost sessions through a connection that is already open. Conn is *pool.Conn,
// which this package cannot import.
type Killer[Conn any] struct {
	// Kill waits for the server's answer, or until ctx is done. Its calls do not overlap.
	Kill func(ctx context.Context, lost []Conn) KillResult
	// Eager has Kill called at each loss. Otherwise it is called only when that saves a Lease its dial.
	Eager bool
}

// Controls are the unexported operations of a pool.
type Controls[Conn any] struct {
	// SetKiller must be called before the first Lease.
	SetKiller func(Killer[Conn])
	// Has reports whether an idle or leased connection matches. match may read only what the
	// handshake has set, since another goroutine can hold the connection.
	Has func(match func(Conn) bool) bool
	// Evict is like pool.Pool.Evict for the connections that match, with the same rule as Has.
	Evict func(match func(Conn) bool)
	// AwaitLog waits until the pool's Logger has passed on its queued lines, unless its handler is slow.
	AwaitLog func()
}

// Hook is embedded in pool.Pool. Its method is not exported, so it stays out of that API.
type Hook[Conn any] struct{ value Controls[Conn] }

// NewHook returns the Hook that leads to c.
func NewHook[Conn any](c Controls[Conn]) Hook[Conn] { return Hook[Conn]{c} }

func (h *Hook[Conn]) controls() Controls[Conn] { return h.value }

// Of returns the Controls of a pool.
func Of[Conn any](pool interface{ controls() Controls[Conn] }) Controls[Conn] { return pool.controls() }
