package lane

// Outcome is the result of one attempt to send a batch. The zero value is the most conservative
// one.
type Outcome uint8

const (
	// Unknown means that the batch may have run and a resend cannot determine whether it did, for
	// example after an error that the script does not expect.
	Unknown Outcome = iota
	// NoReply means that the batch may have run, and a resend will determine whether it did.
	NoReply
	// Unavailable means that the attempt had no effect, because no server could take it.
	Unavailable
	// Misrouted means that the attempt had no effect, because its shard has left the cluster, or the
	// server needs the source of its script.
	Misrouted
	// Refused means that the server declined the attempt, which had no effect.
	Refused
	// Gone means that the attempt had no effect, because the lane's deduplication key is missing on
	// the server.
	Gone
	// Early means that a part had no effect, because the part before it was not the last to run, or
	// has failed.
	Early
	// Stale means that a part had no effect, because a later part or batch has run. [ReadParts] never
	// returns Stale as the outcome of a batch.
	Stale
	// Applied means that the reply holds the batch's [Result], and needs no further confirmation.
	Applied
	// Short means that the reply holds the batch's Result, but WAIT reported too few
	// acknowledgements.
	Short
	// Unconfirmable means that the reply holds the batch's Result, and the server refuses to confirm it.
	Unconfirmable
)

// HasResult reports whether the attempt returned the batch's [Result].
func (o Outcome) HasResult() bool { return o >= Applied }

// Attempt is the input of [Decide]. It may stand for several sends, because the engine retries too.
type Attempt struct {
	Outcome Outcome
	Maybe   bool // a send before the attempt's last one may have run
	Fast    bool // the jobs were pushed in a MULTI transaction, not by a script
	Wait    bool // the producer should wait out the current outage
	Last    bool // no attempt may follow: the deadline has passed, or the producer is closed
}

// State is what a batch remembers between attempts. The zero value is a batch that was never sent.
type State struct {
	// Maybe is set once an attempt has or may have run, and is never cleared. A job that fails is
	// then MaybeExecuted, whatever the outcome of the last attempt.
	Maybe bool
	// Unconfirmed is set when an attempt returns a Result that WAIT did not confirm. It stays set
	// through attempts that fail to reach the server or get no reply.
	Unconfirmed bool
}

// Next is the action after an attempt. The zero value fails the batch.
type Next uint8

const (
	Fail              Next = iota // fail all jobs
	Settle                        // report the Result
	SettleUnconfirmed             // report the last Result, but mark its jobs as not confirmed by WAIT
	Resend                        // send the batch again without a transaction, with the same number and parts
	Reopen                        // send the jobs again under a new deduplication key
)

// Decide returns what to do with a batch after an attempt, and the batch's new state.
func Decide(s State, a Attempt) (Next, State) {
	s.Maybe = s.Maybe || a.Maybe
	next := Fail
	switch a.Outcome {
	case Applied:
		return Settle, State{Maybe: s.Maybe}
	case Short:
		next, s = Resend, State{Maybe: true, Unconfirmed: true}
	case Unconfirmable:
		s = State{Maybe: true, Unconfirmed: true}
	case NoReply:
		next, s.Maybe = Resend, true
	case Misrouted:
		next = Resend
	case Early: // a failover may have undone the earlier parts
		next, s.Unconfirmed = Resend, false
	case Unavailable:
		if s.Maybe || a.Wait { // if the batch may have run, only a resend can show whether it did
			next = Resend
		}
	case Refused:
		s.Unconfirmed = false
		// If a transaction was refused, retry as one EVAL, which needs fewer ACL permissions.
		if a.Fast {
			next = Resend
		}
	case Gone:
		s.Unconfirmed = false
		if !s.Maybe {
			next = Reopen
		}
	default:
		s = State{Maybe: true}
	}
	switch {
	case next != Fail && !a.Last:
		return next, s
	case s.Unconfirmed:
		return SettleUnconfirmed, s
	}
	return Fail, s
}
