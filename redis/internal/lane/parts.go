package lane

import "slices"

// A batch can be sent as several pipelined requests, called parts. A part's number is the position
// of its last job. Each part after the first is a follower. The server runs a follower only
// directly after its predecessor, and only if the predecessor did not stop at an error; see
// afterPredecessor. So if a part has run, all earlier parts have run too.

// Role is the place of a request in its batch.
type Role uint8

const (
	Whole    Role = iota // the request is the whole batch
	First                // the first of several parts
	Follower             // any later part
)

// plainResult is the frame of a script that returned nothing.
const plainResult = "_\r\n"

// Replies returns how many jobs of r have an id, have failed or have returned a value, and about how many bytes
// a lane needs for r.
func (r *Result) Replies() (n, bytes int) {
	for _, frame := range r.IDs {
		bytes += len(frame)
		if frame != plainResult {
			n++
		}
	}
	for _, text := range r.Failed {
		bytes += len(text)
	}
	return n, bytes
}

// Part is the outcome of one part of a batch in one attempt.
type Part struct {
	Attempt
	Jobs   int
	Result Result // valid if the outcome is Applied
}

// pushFailed reports whether p is a transaction whose push failed. Such a part has the outcome
// Applied, but has not advanced the lane.
func (p Part) pushFailed() bool { return p.Outcome == Applied && p.Fast && p.Result.Err != "" }

func (p Part) hasResult() bool { return p.Outcome == Applied && !p.pushFailed() }

// mayHaveRun reports whether a send of p may have run without returning its result.
func (p Part) mayHaveRun() bool {
	return p.Maybe || p.Outcome == NoReply || p.Outcome == Unknown || p.Outcome == Stale
}

// Reading is the outcome of an attempt for its whole batch.
type Reading struct {
	Attempt        // the input of Decide
	Result  Result // valid if the outcome is Applied
	// Ran is the index of the last part that Result covers. Confirming that part also confirms the
	// earlier parts. Stop is the index of the part that determines the outcome of the jobs after part
	// Ran, or of the whole batch if Ran is -1. Each index is -1 if there is no such part.
	Ran, Stop int
}

// ReadParts combines the outcomes of an attempt's parts into the outcome of the batch. s is the
// batch's state before that attempt.
func ReadParts(s State, parts []Part) Reading {
	ran, stop := scan(parts)
	maybe := slices.ContainsFunc(parts, Part.mayHaveRun)
	if stop < 0 {
		return Reading{Attempt{Outcome: Applied, Maybe: maybe}, combine(parts, ran), ran, -1}
	}
	a := parts[stop].Attempt
	switch {
	case parts[stop].pushFailed():
		a.Outcome = Refused
	case a.Outcome == Stale:
		a.Outcome = Unknown
	case a.Outcome == Applied: // after a failover; the repeat will have the replies that it omits
		a.Outcome = NoReply
	}
	// The leading parts are final only if no copy of a later part can have run, or can still run.
	restIsOut := !s.Maybe && !maybe && !slices.ContainsFunc(parts[stop:], Part.hasResult)
	ended := a.Outcome == Refused || a.Outcome == Gone
	if ran >= 0 && ended && restIsOut {
		return Reading{Attempt{Outcome: Applied}, combine(parts, ran), ran, stop}
	}
	a.Maybe = maybe || slices.ContainsFunc(parts, Part.hasResult)
	return Reading{Attempt: a, Ran: -1, Stop: stop}
}

// scan walks the parts in order. ran is the index of the last result that it reaches, and stop is
// the index of the first part without a usable result. Each is -1 if there is none. scan skips a Stale
// part other than the last, because a later part has overwritten its record. A result with an error
// ends the walk, with stop set to -1.
func scan(parts []Part) (ran, stop int) {
	ran = -1
	for i, p := range parts {
		switch {
		case p.Outcome == Stale && i < len(parts)-1:
		case !p.hasResult(), p.Result.Omits && ran != i-1:
			return ran, i
		case p.Result.Err != "":
			return i, -1
		default:
			ran = i
		}
	}
	return ran, -1
}

// combine merges the results of parts[:last+1]. parts[last] must have a result. A job that no
// result covers has succeeded, with a nil reply if it is a script call; otherwise the lane would
// have kept its result.
func combine(parts []Part, last int) Result {
	end, all := 0, 0
	for i, p := range parts {
		all += p.Jobs
		if i == last {
			end = all
		}
	}
	r := parts[last].Result
	r.Added += end - parts[last].Jobs - r.Earlier
	r.Earlier, r.Unrun = 0, all-end
	r.Omits = false
	if !slices.ContainsFunc(parts, func(p Part) bool { return p.Result.IDs != nil }) {
		return r
	}
	r.Failed = nil
	r.IDs = slices.Repeat([]string{plainResult}, r.Added)
	covered := end // later results cover the jobs from this index on
	for _, p := range slices.Backward(parts[:last+1]) {
		if p.hasResult() && end <= covered {
			covered = end - p.Jobs - p.Result.Earlier
			r.place(p.Result, covered)
		}
		end -= p.Jobs
	}
	return r
}

// place copies the ids, replies and errors of a part's jobs into r, starting at the index at.
func (r *Result) place(part Result, at int) {
	copy(r.IDs[at:], part.IDs)
	for i, text := range part.Failed {
		if r.Failed == nil {
			r.Failed = map[int]string{}
		}
		r.Failed[at+i] = text
	}
}
