// Package carry is the engine's retry policy. For a command that was unanswered when its connection
// failed, [Decide] determines whether it is retried, and otherwise its [Fate]. It does no I/O and
// reads no clock.
//
// It is an implementation package: use the aliases of Fate and [Class] in
// [github.com/fdengine/fullduplex/fdengine].
package carry

// Sent is how much of a request left this process on the connection that died. The zero value is
// the cautious one.
type Sent uint8

const (
	Whole Sent = iota // the kernel accepted all of it, or a part that has an effect: it may have run
	Part              // the kernel accepted only a part that has no effect: it cannot have run
	None              // nothing of it
)

// Call is what is known of one unanswered command when its connection has died.
type Call struct {
	Class   Class
	Budget  int  // sends that may have run, beyond the first
	Charged int  // sends that count against Budget so far, without the one at hand
	Maybe   bool // an earlier send may have run
	Sent    Sent // of the send at hand
	Expired bool // the time by which it was to have an outcome has passed
}

// Next is what happens to the command. The zero value ends it.
type Next uint8

const (
	FailNoRetry Next = iota // it may have run, and must not run twice
	FailBudget              // it has been sent as often as its budget allows
	FailExpired             // its time has passed
	Again                   // it is sent again, before everything that was submitted later
)

func (n Next) String() string {
	return [...]string{"fails: no retry", "fails: budget", "fails: expired", "again"}[n]
}

// Decision is the answer of Decide.
type Decision struct {
	Next    Next
	Charged int  // of the Call, with the send at hand where that counts
	Maybe   bool // it may have run: MaybeExecuted is its fate if it ends now, else NotSent
}

// Decide applies the rules; the first one that fits counts:
//
//	its time has passed                   it fails
//	NoRetry, and it may have run          it fails
//	nothing of it left                    again, free
//	sent more often than Budget allows    it fails
//	else                                  again
//
// A send that broke off in the middle counts against the budget like a whole one, though it cannot
// have run: a request that no server takes whole would else be begun for ever.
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
