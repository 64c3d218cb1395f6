package lane

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// partOutcomes are the outcomes of a part of two jobs, by name.
var partOutcomes = map[string]Part{
	"ok":          {Attempt: Attempt{Outcome: Applied}, Result: Result{Added: 2}},
	"resent":      {Attempt: Attempt{Outcome: Applied, Maybe: true}, Result: Result{Added: 2}},
	"error":       {Attempt: Attempt{Outcome: Applied}, Result: Result{Added: 1, Err: "ERR"}},
	"failedPush":  {Attempt: Attempt{Outcome: Applied, Fast: true}, Result: Result{Err: "WRONGTYPE"}},
	"omits":       {Attempt: Attempt{Outcome: Applied}, Result: Result{Added: 2, Omits: true}},
	"stale":       {Attempt: Attempt{Outcome: Stale}},
	"early":       {Attempt: Attempt{Outcome: Early}},
	"gone":        {Attempt: Attempt{Outcome: Gone}},
	"refused":     {Attempt: Attempt{Outcome: Refused}},
	"noReply":     {Attempt: Attempt{Outcome: NoReply}},
	"unknown":     {Attempt: Attempt{Outcome: Unknown}},
	"unavailable": {Attempt: Attempt{Outcome: Unavailable}},
}

func TestReadParts(t *testing.T) {
	type want struct {
		next                    Next
		maybe                   bool
		added, unrun, ran, stop int
	}
	for script, w := range map[string]want{
		"ok ok ok":                {Settle, false, 6, 0, 2, -1},
		"stale stale ok":          {Settle, true, 6, 0, 2, -1},
		"ok stale ok":             {Settle, true, 6, 0, 2, -1},
		"stale stale stale":       {Fail, true, 0, 0, -1, 2},
		"stale ok omits":          {Settle, true, 6, 0, 2, -1},
		"ok stale omits":          {Resend, true, 0, 0, -1, 2},
		"stale omits omits":       {Resend, true, 0, 0, -1, 1},
		"ok error early":          {Settle, false, 3, 2, 1, -1},
		"stale error early":       {Settle, true, 3, 2, 1, -1},
		"ok error noReply":        {Settle, true, 3, 2, 1, -1},
		"ok refused early":        {Settle, false, 2, 4, 0, 1},
		"ok ok gone":              {Settle, false, 4, 2, 1, 2},
		"ok failedPush early":     {Settle, false, 2, 4, 0, 1},
		"maybe ok refused early":  {Fail, true, 0, 0, -1, 1},
		"maybe ok gone gone":      {Fail, true, 0, 0, -1, 1},
		"resent refused early":    {Fail, true, 0, 0, -1, 1},
		"ok refused noReply":      {Fail, true, 0, 0, -1, 1},
		"ok refused ok":           {Fail, true, 0, 0, -1, 1},
		"stale gone gone":         {Fail, true, 0, 0, -1, 1},
		"refused early early":     {Fail, false, 0, 0, -1, 0},
		"refused noReply early":   {Fail, true, 0, 0, -1, 0},
		"failedPush early early":  {Resend, false, 0, 0, -1, 0},
		"gone gone gone":          {Reopen, false, 0, 0, -1, 0},
		"gone gone noReply":       {Fail, true, 0, 0, -1, 0},
		"ok early early":          {Resend, true, 0, 0, -1, 1},
		"ok unavailable early":    {Resend, true, 0, 0, -1, 1},
		"ok noReply ok":           {Resend, true, 0, 0, -1, 1},
		"ok unknown early":        {Fail, true, 0, 0, -1, 1},
		"unavailable early early": {Fail, false, 0, 0, -1, 0},
	} {
		names, maybe := strings.CutPrefix(script, "maybe ")
		var parts []Part
		for _, name := range strings.Fields(names) {
			require.Contains(t, partOutcomes, name)
			p := partOutcomes[name]
			p.Jobs = 2
			parts = append(parts, p)
		}
		r := ReadParts(State{Maybe: maybe}, parts)
		next, s := Decide(State{Maybe: maybe}, r.Attempt)
		require.Equal(t, w, want{next, s.Maybe, r.Result.Added, r.Result.Unrun, r.Ran, r.Stop}, script)
	}
}

func TestReadPartsCombinesTheResultsOfScripts(t *testing.T) {
	const null, known, failed = "_\r\n", ":0\r\n", "!3\r\nERR\r\n"
	for name, replies := range map[string][]string{
		"all answered":  {"ran 0:10 " + null, "ran 11:11 " + known, "ran 11:11 " + failed, "ran 11:11 " + null},
		"cut between":   {"stale", "stale", "again 11:11 " + known + failed, "ran 11:11 " + null},
		"last answered": {"stale", "stale", "stale", "again 11:11 " + known + failed + null},
		"some answered": {"stale", "again 11:11 " + known, "stale", "again 11:11 " + known + failed + null},
	} {
		var parts []Part
		for i, reply := range replies {
			request := Request{Verb: Eval, Number: uint64(11 + i), Jobs: 1, BatchStart: 10, Role: min(First+Role(i), Follower)}
			p := Part{Jobs: 1}
			p.Outcome, p.Result = request.Parse(reply)
			parts = append(parts, p)
		}
		r := ReadParts(State{}, parts).Result
		require.Equal(t, 4, r.Added, name)
		require.Equal(t, []string{null, known, "", null}, r.IDs, name)
		require.Equal(t, map[int]string{2: "ERR"}, r.Failed, name)
	}
	foreign := Request{Verb: Eval, Number: 12, Jobs: 1, BatchStart: 10, Role: Follower}
	outcome, _ := foreign.Parse("again 9:9 " + known + null + null)
	require.Equal(t, Unknown, outcome, "the result starts before its batch")
}

func TestReadPartsCombinesTheIDsOfEntries(t *testing.T) {
	for replies, want := range map[[3]string][]string{
		{"ran 0:10 1-0", "ran 0:10 2-0", "ran 0:10 3-0"}:     {"1-0", "2-0", "3-0"},
		{"stale", "again 0:10 1-0 2-0", "ran 0:10 3-0"}:      {"1-0", "2-0", "3-0"},
		{"ran 0:10 1-0", "ran 0:10 2-0", "ran 0:10 -ERR no"}: {"1-0", "2-0"},
		{"stale", "again 0:10 1-0 -ERR no", "early"}:         {"1-0"},
		{"stale", "ran 0:10 2-0", "ran 0:10 3-0"}:            nil,
	} {
		var parts []Part
		for i, reply := range replies {
			request := Request{Verb: XAdd, Number: uint64(11 + i), Jobs: 1, BatchStart: 10, Role: min(First+Role(i), Follower)}
			p := Part{Jobs: 1}
			p.Outcome, p.Result = request.Parse(reply)
			parts = append(parts, p)
		}
		r := ReadParts(State{}, parts).Result
		require.Equal(t, want, r.IDs, replies)
		require.Len(t, r.IDs, r.Added, replies)
	}
}

func TestRepliesCountsResultsAndTheirBytes(t *testing.T) {
	r := Result{IDs: []string{plainResult, ":1\r\n", ""}, Failed: map[int]string{2: "ERR no"}}
	n, bytes := r.Replies()
	require.Equal(t, 2, n)
	require.Equal(t, len(plainResult+":1\r\n"+"ERR no"), bytes)
}
