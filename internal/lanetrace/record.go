package lanetrace

import (
	"fmt"
	"strconv"
	"strings"
)

// Closed is the prefix that closes a lane. The producer's scripts read it as a batch number that is
// higher than any other, and so refuse every batch.
const Closed = "1000000000000000000 0 "

// Dropped is the RESP frame of a job whose script has dropped it, because its id was known.
const Dropped = ":0\r\n"

// Record is the value of a lane's key: "NUMBER PREVIOUS:START!FROM-TO RESULT", with any number of gaps
// "!FROM-TO". A new lane, and one of an earlier release, has neither START nor gaps.
// Each part of a batch counts as a batch here, except that the parts of a script can share a record.
type Record struct {
	Number   int64 // of the last batch that ran
	Previous int64 // of the batch that ran before it
	Start    int64 // the position before the first job of the last batch
	Gaps     []Gap
	// Result has "ok" for the jobs of a list, or a word for each job of a stream, and then "-" and the
	// error if the server refused the rest. It is "?" if the script stopped halfway. For the jobs of
	// a script producer it has one RESP frame each, which is a blob error if the job failed.
	Result string
}

// Gap is the positions after From up to To. The producer had acknowledged jobs up to To when a batch
// found the lane at From, so the server has lost them. It proves nothing about later positions.
type Gap struct{ From, To int64 }

// Parse reads the value of a lane's key, which may be closed.
func Parse(value string) (r Record, err error) {
	number, rest, _ := strings.Cut(strings.TrimPrefix(value, Closed), " ")
	previous, result, _ := strings.Cut(rest, " ")
	if previous, r.Gaps, err = CutGaps(previous); err != nil {
		return Record{}, err
	}
	if !strings.Contains(previous, ":") {
		previous += ":" + number
	}
	if _, err := fmt.Sscanf(number+" "+previous, "%d %d:%d", &r.Number, &r.Previous, &r.Start); err != nil {
		return Record{}, err
	}
	r.Result = result
	return r, nil
}

// CutGaps splits the second word of a lane's value into its gaps and the text before them.
func CutGaps(word string) (before string, gaps []Gap, err error) {
	before, rest, more := strings.Cut(word, "!")
	for more {
		var text string
		text, rest, more = strings.Cut(rest, "!")
		var g Gap
		if _, err := fmt.Sscanf(text, "%d-%d", &g.From, &g.To); err != nil {
			return "", nil, err
		}
		gaps = append(gaps, g)
	}
	return before, gaps, nil
}

// Appended returns, for each job of the last batch, whether it was appended. It returns nil if the
// result does not show that.
func (r Record) Appended() []bool {
	jobs := int(r.Number - r.Start)
	if strings.HasSuffix(r.Result, "\r\n") {
		return r.matchFrames(func(frame string) bool { return frame[0] != '!' })
	}
	ids, _, refused := strings.Cut(" "+r.Result, " -")
	added := len(strings.Fields(ids))
	if r.Result == "ok" {
		added = jobs
	}
	if r.Result == "?" || added > jobs || refused != (added < jobs) {
		return nil
	}
	appended := make([]bool, jobs)
	for i := range added {
		appended[i] = true
	}
	return appended
}

// Dropped returns, for each job of the last batch, whether its script has dropped it. Appended counts such
// a job. It returns nil if the result is not that of a script producer.
func (r Record) Dropped() []bool {
	return r.matchFrames(func(frame string) bool { return frame == Dropped })
}

// matchFrames calls match with the frame of each job of the last batch. It returns nil unless all have one.
func (r Record) matchFrames(match func(frame string) bool) (matches []bool) {
	for frames := r.Result; frames != ""; {
		kind := frames[0]
		header, rest, whole := strings.Cut(frames[1:], "\r\n")
		if kind == '$' || kind == '!' {
			size, err := strconv.Atoi(header)
			whole = err == nil && size >= 0 && size+2 <= len(rest)
			if whole {
				rest = rest[size+2:]
			}
		}
		if !whole {
			return nil
		}
		matches, frames = append(matches, match(frames[:len(frames)-len(rest)])), rest
	}
	if len(matches) != int(r.Number-r.Start) {
		return nil
	}
	return matches
}
