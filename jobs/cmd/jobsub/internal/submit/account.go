package submit

import (
	"fmt"
	"time"

	"github.com/fdengine/fullduplex/carry"
)

// Account counts jobs by outcome. Once every job has an outcome, Accepted = Answered + NotSent +
// Maybe.
type Account struct {
	Accepted int64 `json:"accepted"`     // well-formed jobs that were handed to the target
	Answered int64 `json:"answered"`     // jobs that the server replied to, including Failed
	Failed   int64 `json:"failed"`       // Answered jobs that the server refused
	NotSent  int64 `json:"not_sent"`     // jobs that the server certainly did not store
	Maybe    int64 `json:"maybe"`        // jobs that the server may have stored
	Corrupt  int64 `json:"corrupt"`      // lines that are not valid jobs; not counted in Accepted
	Told     int64 `json:"corrupt_told"` // Corrupt lines that an earlier run has excused
	Earlier  int64 `json:"earlier"`      // jobs skipped because an earlier run delivered them; not counted in Accepted
	Once     int64 `json:"once"`         // Answered jobs stored exactly once, because the target deduplicates by id
	Known    int64 `json:"known"`        // Answered jobs whose id the target already had, so it added nothing
	Lines    int64 `json:"lines"`        // number of the last line processed
	// Empty counts the rows of a table that were skipped because all their cells are empty.
	Empty int64 `json:"empty_rows,omitempty"`
	// Queues counts the queues of a set to which the load has added a job, in this run or an earlier one. It is 0
	// for a target of one queue. QueuesNow counts those of this run.
	Queues    int64 `json:"queues,omitempty"`
	QueuesNow int64 `json:"-"`
	// Open is the first line whose job failed or was lost, or the corrupt line that stopped the
	// run. It is 0 if there is none.
	Open int64 `json:"first_open"`

	// Lost counts the answered jobs that were not found when the target was read back. Without a
	// read-back, it counts the lines that a LossError reported. It is nil if unknown.
	Lost       *int64 `json:"lost"`
	Duplicated *int64 `json:"duplicated"` // extra copies of jobs that a read-back found; nil = not verified

	Elapsed time.Duration `json:"-"` // time from the first accepted job to the last outcome
}

// Unsettled returns the number of accepted jobs that have no outcome yet.
func (a Account) Unsettled() int64 { return a.Accepted - a.Answered - a.NotSent - a.Maybe }

// Rate returns the number of answered jobs per second.
func (a Account) Rate() float64 {
	if a.Elapsed <= 0 {
		return 0
	}
	return float64(a.Answered) / a.Elapsed.Seconds()
}

// String returns the summary line that is printed at the end of every run. Counts that were not
// verified are shown as "?". The counts "once", "earlier", "corrupt" and "failed" appear only if
// they are nonzero, except that "once" and "known" appear together. "queues" appears if there are several.
func (a Account) String() string {
	s := fmt.Sprintf("account: accepted=%d answered=%d not_sent=%d maybe=%d lost=%s duplicated=%s rate=%.0f/s",
		a.Accepted, a.Answered, a.NotSent, a.Maybe, known(a.Lost), known(a.Duplicated), a.Rate())
	if a.Once+a.Known > 0 {
		s += fmt.Sprintf(" once=%d known=%d", a.Once, a.Known)
	}
	if a.Earlier > 0 {
		s += fmt.Sprintf(" earlier=%d", a.Earlier)
	}
	if a.Corrupt > 0 {
		s += fmt.Sprintf(" corrupt=%d", a.Corrupt)
	}
	if a.Empty > 0 {
		s += fmt.Sprintf(" empty_rows=%d", a.Empty)
	}
	if a.Failed > 0 {
		s += fmt.Sprintf(" failed=%d", a.Failed)
	}
	if a.Queues > 1 {
		s += fmt.Sprintf(" queues=%d", a.Queues)
	}
	return s
}

func known(n *int64) string {
	if n == nil {
		return "?"
	}
	return fmt.Sprint(*n)
}

// settle counts the outcome of one ticket.
func (a *Account) settle(t *Ticket) {
	switch {
	case t.fate == carry.NotSent:
		a.NotSent++
		return
	case t.fate == carry.MaybeExecuted:
		a.Maybe++
		return
	}
	a.Answered++
	if t.err != nil {
		a.Failed++
		return
	}
	if t.Traits.Once {
		a.Once++
	}
	if t.countsAsKnown() {
		a.Known++
	}
}
