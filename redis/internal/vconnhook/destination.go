// This file lets vconn learn which masters of a cluster get a client's writes. Only the
// router knows that, because the slot map can change and a master can redirect.

package vconnhook

import "context"

// Observer is called before a write is submitted to a master, which is a *redis.Client. Calls may be
// concurrent, and none follows the return of the call that sends the write.
//
// DoBatch reports each send of a write, including those after a redirect. Do reports only the
// master that it picks for a custom command, whose Verdict method sees the redirects.
type Observer func(master any, key []byte)

type contextKey struct{}

// Observe returns a context whose calls report to o.
func Observe(ctx context.Context, o Observer) context.Context {
	return context.WithValue(ctx, contextKey{}, o)
}

// ObserverOf returns the Observer of ctx, or nil.
func ObserverOf(ctx context.Context) Observer {
	o, _ := ctx.Value(contextKey{}).(Observer)
	return o
}
