package carry

// Fate reports whether a command may have run on the server. The zero value is the conservative
// answer, MaybeExecuted.
type Fate uint8

const (
	// MaybeExecuted means that the server may have run the command, or may still run it. In at
	// least one attempt the kernel accepted enough of the request for it to have an effect, and the
	// server did not refuse that attempt.
	MaybeExecuted Fate = iota
	// NotSent means that the server cannot have run any part of the command. Every attempt either
	// failed before it could have an effect or was refused by the server.
	NotSent
	// Answered means that the server replied. The reply determines the command's outcome.
	Answered
)

func (f Fate) String() string {
	switch f {
	case NotSent:
		return "not sent"
	case Answered:
		return "answered"
	}
	return "maybe executed"
}

// Class specifies whether a command that may already have run can be retried. The zero value is the
// conservative choice, NoRetry.
type Class uint8

const (
	// NoRetry marks an at-most-once command: once it may have run, it is never resent by any path.
	NoRetry Class = iota
	// Replay marks a command that is safe to run again, because it is idempotent or the server
	// deduplicates it. It is retried until its retry budget is exhausted.
	Replay
)

func (c Class) String() string {
	if c == Replay {
		return "replay"
	}
	return "no retry"
}
