// Package wakeup lets the module's clients tell an engine about a server that can stop processing the
// requests that it has received until more bytes arrive. It knows no such server; the clients do.
package wakeup

// Request is one request that has no effect, and gets one reply frame.
type Request struct {
	Encoded string
	Reply   string // its usual reply, which no command can get

	// Denied reports whether an error frame refuses the wake-up, and cannot be the reply to request.
	Denied func(frame, request []byte) bool
}

// Protocol is an optional interface of a fdengine.Protocol.
type Protocol interface {
	// WakeUp returns the request that wakes the server of this connection, or the zero value if it
	// needs none. It is called once.
	WakeUp() Request
}

// Exempt can be embedded in a command whose reply is expected to take long. That command alone causes
// no wake-up.
type Exempt struct{}

func (Exempt) exempt() {}

// Exempted is implemented by the commands that embed Exempt.
type Exempted interface{ exempt() }
