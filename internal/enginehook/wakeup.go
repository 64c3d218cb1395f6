// This file lets the module's clients tell an engine about a server that can stop processing the
// requests that it has received until more bytes arrive. It knows no such server; the clients do.

package enginehook

// Protocol is an optional interface of a fdengine.Protocol.
type Protocol interface {
	// WakeUp returns bytes that the server of this connection skips between two requests without a
	// reply, or "" if it needs no wake-up. It is called once.
	WakeUp() string
}
