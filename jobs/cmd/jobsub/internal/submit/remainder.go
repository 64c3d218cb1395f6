package submit

import (
	"errors"

	"github.com/fdengine/fullduplex/carry"
	"github.com/fdengine/fullduplex/fdengine"
)

// Remainder describes what a run has left undone.
type Remainder struct {
	Input   bool // the run stopped before the end of the input
	Limit   bool // the reason was Options.Limit
	Damaged bool // the reason was an error in reading it
	// Skipping means that Options.SkipMaybe has not taken effect yet, because the run stopped early.
	Skipping bool
	// Skipped counts the jobs in doubt that Options.SkipMaybe has accepted as stored. Account.Earlier
	// includes them.
	Skipped int64

	Retriable int64 // jobs that failed or are in doubt, apart from those that can never be sent
	// Those of them that earlier runs left in doubt, and this run did not send: jobs that were
	// acknowledged and may be lost, and jobs without a reply.
	Lost, Unanswered int64
}

// Remainder returns what the run has left undone. Call it after Run has returned.
func (r *Run) Remainder() Remainder { return r.left }

// add counts a ticket that has an error.
func (l *Remainder) add(t *Ticket) {
	tooLarge := t.fate == carry.NotSent && errors.Is(t.err, fdengine.ErrTooLarge)
	switch {
	case t.invalid || tooLarge:
		return
	case t.err == errLostEarlier:
		l.Lost++
	case t.err == errInDoubt:
		l.Unanswered++
	}
	l.Retriable++
}
