package submit

import (
	"errors"
	"time"
)

// errLimit stops a run that has sent Options.Limit jobs, and has found more input. Run does not return it.
var errLimit = errors.New("the limit is reached")

// lookAhead is how long a run at its limit waits for a pipe to show whether more input follows.
const lookAhead = time.Second

func (r *Run) atLimit() bool { return r.o.Limit > 0 && r.sent >= r.o.Limit }

// lookAheadTimeout returns a channel that fires when a run at its limit must stop waiting for input. With
// a journal the input is a file, which makes no run wait.
func (r *Run) lookAheadTimeout() <-chan time.Time {
	if !r.atLimit() || r.o.Journal != nil {
		return nil
	}
	return time.After(lookAhead)
}

// isOpen reports whether an item leaves something to send or to report.
func (r *Run) isOpen(it item) bool {
	switch {
	case it.last:
		return it.err != nil
	case it.err != nil:
		return !r.o.Past.Told.Has(it.job.Line)
	}
	return it.isPending()
}

// splitAtLimit splits b after the job that would reach Options.Limit, so that the journal need not cover
// later lines. The second part is sent only if the target refuses to take some of the first.
func (r *Run) splitAtLimit(b *batch, to Target) []batch {
	room := r.o.Limit - r.sent
	for i := 0; room > 0 && i < len(b.items)-1; i++ {
		it := &b.items[i]
		if it.err != nil || !r.isOpen(*it) || r.staysInDoubt(it, to.Traits(it.job)) {
			continue
		}
		room--
		if room == 0 {
			return []batch{{items: b.items[:i+1], upto: it.job.Line, hash: it.sum}, {items: b.items[i+1:], upto: b.upto, hash: b.hash}}
		}
	}
	return []batch{*b}
}
