package lane

import "slices"

// A batch can travel as several pipelined requests, its parts. A part's number is the position of its
// last job. The server runs a follower only directly after the part before it, and only if that part
// has not stopped at an error; see afterPredecessor. So a part that has run proves that all parts before
// it have.

// Role is the place of a request in its batch.
type Role uint8

const (
	Whole    Role = iota // the request is the whole batch
	First                // the first of several parts
	Follower             // any later part
)

// plainResult is the frame of a script that returned nothing.
const plainResult = "_\r\n"

// Part is what one attempt has learned about a part of its batch.
type Part struct {
	Attempt
	Jobs   int
	Result Result // valid if the outcome is Applied
}

// pushFailed reports whether p is a transaction whose push failed. That looks like a result, but has not
// advanced the lane.
func (p Part) pushFailed() bool { return p.Outcome == Applied && p.Fast && p.Result.Err != "" }

func (p Part) hasResult() bool { return p.Outcome == Applied && !p.pushFailed() }

// mayHaveRun reports whether a send of p may have run without returning its result.
func (p Part) mayHaveRun() bool {
	return p.Maybe || p.Outcome == NoReply || p.Outcome == Unknown || p.Outcome == Stale
}

// Reading is the outcome of an attempt for its whole batch.
type Reading struct {
	Attempt        // the input of Decide
	Result  Result // valid if the outcome is Applied; it has no ids of stream entries
	// Ran is the index of the last part that Result covers, whose confirmation covers all of them. Stop is
	// the index of the part whose outcome is that of the batch, or of the jobs after part Ran. Each is -1
	// if there is no such part.
	Ran, Stop int
}

// ReadParts returns the outcome of an attempt from those of its parts. s is the batch's state before
// that attempt.
func ReadParts(s State, verb Verb, parts []Part) Reading {
	ran, stop := scan(parts)
	maybe := slices.ContainsFunc(parts, Part.mayHaveRun)
	if stop < 0 {
		return Reading{Attempt{Outcome: Applied, Maybe: maybe}, combine(verb, parts, ran), ran, -1}
	}
	a := parts[stop].Attempt
	switch {
	case parts[stop].pushFailed():
		a.Outcome = Refused
	case a.Outcome == Stale:
		a.Outcome = Unknown
	}
	// The leading parts are final only if no copy of a later part can have run, or can still run.
	restIsOut := !s.Maybe && !maybe && !slices.ContainsFunc(parts[stop:], Part.hasResult)
	ended := a.Outcome == Refused || a.Outcome == Gone
	if ran >= 0 && ended && restIsOut {
		return Reading{Attempt{Outcome: Applied}, combine(verb, parts, ran), ran, stop}
	}
	a.Maybe = maybe || slices.ContainsFunc(parts, Part.hasResult)
	return Reading{Attempt: a, Ran: -1, Stop: stop}
}

// scan reads past each result, and past each part that a later one has overwritten. It ends after a
// result with an error. It returns the index of the last result, and of the part that it could not pass.
func scan(parts []Part) (ran, stop int) {
	ran = -1
	for i, p := range parts {
		switch {
		case p.Outcome == Stale && i < len(parts)-1:
		case !p.hasResult():
			return ran, i
		case p.Result.Err != "":
			return i, -1
		default:
			ran = i
		}
	}
	return ran, -1
}

// combine returns the result of the parts up to the index last, which has one. A job that no result covers
// has succeeded plainly, or the lane would have kept its result.
func combine(verb Verb, parts []Part, last int) Result {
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
	r.IDs, r.Failed = nil, nil
	if verb != Eval {
		return r
	}
	r.IDs = slices.Repeat([]string{plainResult}, end)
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

// place copies the replies and errors of a script's jobs into r, starting at the index at.
func (r *Result) place(part Result, at int) {
	copy(r.IDs[at:], part.IDs)
	for i, text := range part.Failed {
		if r.Failed == nil {
			r.Failed = map[int]string{}
		}
		r.Failed[at+i] = text
	}
}
