// Package arglimit tells the module's own code how many arguments it may put into one Redis request.
//
// ElastiCache Serverless refuses a request of more than 3,999. It does not announce that, so the limit
// applies to every server that resembles it: a cluster that lacks CLIENT ID.
package arglimit

import "math"

const (
	// Narrow is the limit for the jobs, ids or keys of a request to such a server. It leaves room for
	// the command's other arguments.
	Narrow = 3999 - 16
	// None is the limit on any other server.
	None = math.MaxInt
)

// Hook is embedded in redis.Client. Its method is not exported, so it stays out of that API.
type Hook struct{ source Source }

// Source knows the limit of a client's server.
type Source interface{ ArgLimit() int }

// NewHook returns the Hook of a client.
func NewHook(s Source) Hook { return Hook{s} }

func (h Hook) argLimit() int { return h.source.ArgLimit() }

// Of returns [Narrow] or [None] for a *redis.Client. It is Narrow until the first handshake.
func Of(client interface{ argLimit() int }) int { return client.argLimit() }
