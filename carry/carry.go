// Package carry is the engine's retry policy. For a command that was unanswered when its connection
// failed, [Decide] determines whether it is retried, and otherwise its [Fate]. It does no I/O and
// reads no clock.
//
// It is an implementation package: use the aliases of Fate and [Class] in
// [github.com/fdengine/fullduplex/fdengine].
package carry

// Sent describes how much of a request was written before its connection failed. The zero value is
// the conservative answer, Whole.
type Sent uint8

const (
	// Whole means that the kernel accepted the entire request, or a prefix that has an effect. The
	// command may have run.
	Whole Sent = iota
	// Part means that the kernel accepted only a prefix that has no effect. The command cannot have
	// run.
	Part
	// None means that no byte was written, or that the server refused the command without running
	// it.
	None
)

// Call is the input of [Decide]: the state of a command after an attempt failed, because the
// connection was lost or the server refused the command.
type Call struct {
	Class  Class
	Budget int // maximum number of retries after the first attempt
	// Charged is how much of Budget was used before this attempt. Each attempt uses one unit,
	// unless it wrote nothing or the server refused it without running it.
	Charged int
	Maybe   bool // the command may have run in an earlier attempt
	Sent    Sent // how much of the request the failed attempt wrote
	Expired bool // the command's deadline has passed
}

// Next is the action to take for a command after a failed attempt: retry it, or fail it for one of
// three reasons. The zero value fails the command.
type Next uint8

const (
	FailNoRetry Next = iota // fail: the command may have run and must not run twice
	FailBudget              // fail: the command's retry budget is exhausted
	FailExpired             // fail: the command's deadline has passed
	Again                   // retry the command, ahead of all commands submitted after it
)

func (n Next) String() string {
	return [...]string{"fails: no retry", "fails: budget", "fails: expired", "again"}[n]
}

// Decision is the result of [Decide].
type Decision struct {
	Next Next
	// Charged is how much of the retry budget is now used. It is Call.Charged plus one for the
	// attempt just made, or unchanged if no byte of that attempt was written.
	Charged int
	// Maybe is set if the command may have run in this or an earlier attempt. If the command now
	// fails, its caller must be told MaybeExecuted instead of NotSent.
	Maybe bool
}

// Decide determines whether a command is retried after a failed attempt. A command of class NoRetry
// must never run twice, and every command has a budget of retries (Call.Budget). The first matching
// rule applies:
//
//	the deadline has passed               fail
//	it is NoRetry and may have run        fail
//	nothing was sent                      retry, without using the budget
//	the retry budget is exhausted         fail
//	otherwise                             retry
//
// A partial write counts against the budget like a complete one, although the command cannot have
// run. Otherwise a request that no server accepts in full would be retried forever.
func Decide(c Call) Decision {
	d := Decision{Next: Again, Charged: c.Charged, Maybe: c.Maybe || c.Sent == Whole}
	if c.Sent != None {
		d.Charged++
	}
	switch {
	case c.Expired:
		d.Next = FailExpired
	case c.Class == NoRetry && d.Maybe:
		d.Next = FailNoRetry
	case c.Sent == None:
	case d.Charged > c.Budget:
		d.Next = FailBudget
	}
	return d
}
