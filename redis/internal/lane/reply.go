package lane

import (
	"strconv"
	"strings"

	"github.com/fdengine/fullduplex/internal/lanetrace"
)

// Result is what the server did with a batch.
type Result struct {
	Repeat   bool     // an earlier send had run, and this is its stored result
	Previous uint64   // the batch number that the deduplication key held before this batch
	Added    int      // how many of the leading jobs were appended
	IDs      []string // ids of the appended stream entries, or the replies of a user's script
	Err      string   // the error reply that stopped the remaining jobs

	// A lane keeps the replies of earlier parts for a follower with the verb Eval, or with the ids of stream entries.
	// In a repeat they lead the result: Earlier is their number, and Added includes them. Otherwise Omits is set.
	Earlier int
	Omits   bool
	Unrun   int // number of jobs in the batch's trailing parts that did not run

	Gaps []lanetrace.Gap // all that the lane has recorded, ascending

	// Failed has the errors of a user's script, by the index of the job. These jobs count in Added,
	// because an error does not stop the batch.
	Failed map[int]string
}

// Parse reads a script's reply to r. The outcome is Applied if there is a result.
func (r *Request) Parse(reply string) (Outcome, Result) {
	status, rest, _ := strings.Cut(reply, " ")
	switch {
	case status == "gone":
		return Gone, Result{}
	case r.Fast && status == "undone":
		return Refused, Result{}
	case r.Fast && status == "stale": // the batch number was already used: a proxy sent it twice
		return NoReply, Result{}
	case r.Role != Whole && status == "stale":
		return Stale, Result{}
	case r.Role == Follower && status == "early":
		return Early, Result{}
	case status != "ran" && status != "again":
		return Unknown, Result{}
	}
	previous, appended, _ := strings.Cut(rest, " ")
	previous, gaps, err := lanetrace.CutGaps(previous)
	if err != nil {
		return Unknown, Result{}
	}
	previous, start, _ := strings.Cut(previous, ":")
	result := Result{Repeat: status == "again", Gaps: gaps}
	if result.Previous, err = strconv.ParseUint(previous, 10, 64); err != nil {
		return Unknown, Result{}
	}
	hasIDs := r.Verb == XAdd && r.Calls.Layout == ""
	if r.Role == Follower && (r.Verb == Eval || hasIDs) {
		from, err := strconv.ParseUint(start, 10, 64)
		own := r.Number - uint64(r.Jobs)
		lacksIDs := hasIDs && from != r.BatchStart
		if err != nil || from > own || from < r.BatchStart || lacksIDs {
			return Unknown, Result{}
		}
		if result.Repeat {
			result.Earlier = int(own - from)
		} else {
			result.Omits = from < own
		}
	}
	if r.Verb == Eval {
		if !result.parseFrames(appended, result.Earlier+r.Jobs) {
			return Unknown, Result{}
		}
		return Applied, result
	}
	if text, failed := strings.CutPrefix(appended, "-"); failed {
		appended, result.Err = "", cleanError(text)
	} else if ids, text, failed := strings.Cut(appended, " -"); failed {
		appended, result.Err = ids, cleanError(text)
	}
	switch {
	case appended == "?": // the script recorded the batch number, but stopped before storing a result
		return Unknown, Result{}
	case appended == "":
	case hasIDs:
		result.IDs = strings.Split(appended, " ")
		result.Added = len(result.IDs)
	case r.Verb == XAdd:
		result.Added = 1 + strings.Count(appended, " ")
	default:
		result.Added = r.Jobs
	}

	own := result.Added - result.Earlier
	if own < 0 || own > r.Jobs || (own < r.Jobs) != (result.Err != "") {
		return Unknown, Result{}
	}
	return Applied, result
}

// Refusal recognizes the error reply of a script that changed nothing. It returns the command that
// the server refused and the server's own error.
func Refusal(reply string) (command, text string, ok bool) {
	text, command, ok = strings.Cut(reply, refusalMark)
	return command, cleanError(text), ok
}

// cleanError removes what Redis 6.2 puts around an error in a script: "@user_script: 5: -TEXT\r\n".
func cleanError(text string) string {
	if rest, ok := strings.CutPrefix(text, "@user_script: "); ok {
		_, text, _ = strings.Cut(rest, ": ")
	}
	return strings.TrimSpace(strings.TrimPrefix(text, "-"))
}
