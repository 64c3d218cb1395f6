package lane

import (
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"

	"github.com/fdengine/fullduplex/cluster"
	"github.com/fdengine/fullduplex/internal/lanetrace"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

func TestNameKeepsSlotAndPrefix(t *testing.T) {
	require.Equal(t, "jobs:producer:{jobs}:R", New("jobs", "R", time.Time{}).Name)
	require.Equal(t, "q:{a}:producer:R", New("q:{a}", "R", time.Time{}).Name)
	for key, shares := range map[string]bool{
		"jobs": true, "{a}b": true, "}{a}": true, "{{a}}": true, "a{": false, "a}b": false, "{}a": false, "{}{a}": false,
	} {
		name := New(key, "R", time.Time{}).Name
		require.True(t, strings.HasPrefix(name, key))
		require.Equal(t, shares, SharesSlot(key), key)
		require.Equal(t, shares, cluster.Slot([]byte(key)) == cluster.Slot([]byte(name)), key)
	}
}

func TestLaneIsUsableForHalfItsTTL(t *testing.T) {
	now := time.Now()
	require.False(t, new(Lane).Usable(now))
	l := New("k", "R", now)
	require.True(t, l.Usable(now.Add(TTL/2-1)))
	require.False(t, l.Usable(now.Add(TTL/2)))
	l.Applied(Result{}, now.Add(time.Minute))
	require.True(t, l.Usable(now.Add(TTL/2)))
}

func TestOnlyAcknowledgedBatchesCanBeLost(t *testing.T) {
	l := New("k", "R", time.Time{})
	l.Next(3)
	l.Acknowledge(3, 3)
	l.Next(3) // this batch is never acknowledged
	require.EqualValues(t, 3, l.Acked())
}

func TestEachLostPositionIsReportedOnce(t *testing.T) {
	type gaps = []lanetrace.Gap
	l := New("k", "R", time.Time{})
	l.Next(20)
	l.Acknowledge(20, 20)
	l.Next(5)
	l.Acknowledge(5, 2)
	for _, c := range []struct {
		recorded gaps
		want     Loss
	}{
		{nil, Loss{}},
		{gaps{{From: 5, To: 8}}, Loss{Gaps: gaps{{From: 5, To: 8}}, Jobs: 3, Since: 14}},
		{gaps{{From: 5, To: 8}}, Loss{}},
		{gaps{{From: 5, To: 8}, {From: 10, To: 20}}, Loss{Gaps: gaps{{From: 10, To: 20}}, Jobs: 10, Since: 2}},
		{gaps{{From: 2, To: 25}}, Loss{Gaps: gaps{{From: 2, To: 5}, {From: 8, To: 10}, {From: 20, To: 25}}, Jobs: 23}},
		{gaps{{From: 3, To: 25}}, Loss{}},
	} {
		require.Equal(t, c.want, l.Applied(Result{Gaps: c.recorded}, time.Time{}), c.recorded)
	}
}

func TestDecide(t *testing.T) {
	var (
		fresh       = State{}
		maybe       = State{Maybe: true}
		unconfirmed = State{Maybe: true, Unconfirmed: true}
	)
	for i, c := range []struct {
		before  State
		attempt Attempt
		next    Next
		after   State
	}{
		{fresh, Attempt{Outcome: Applied, Last: true}, Settle, fresh},
		{unconfirmed, Attempt{Outcome: Applied}, Settle, maybe},
		{fresh, Attempt{Outcome: Short}, Resend, unconfirmed},
		{fresh, Attempt{Outcome: Short, Last: true}, SettleUnconfirmed, unconfirmed},
		{fresh, Attempt{Outcome: Unconfirmable}, SettleUnconfirmed, unconfirmed},
		{fresh, Attempt{Outcome: NoReply}, Resend, maybe},
		{fresh, Attempt{Outcome: NoReply, Last: true}, Fail, maybe},
		{unconfirmed, Attempt{Outcome: NoReply, Last: true}, SettleUnconfirmed, unconfirmed},
		{fresh, Attempt{Outcome: Unavailable}, Fail, fresh},
		{maybe, Attempt{Outcome: Unavailable}, Resend, maybe},
		{fresh, Attempt{Outcome: Misrouted}, Resend, fresh},
		{fresh, Attempt{Outcome: Refused}, Fail, fresh},
		{fresh, Attempt{Outcome: Refused, Fast: true}, Resend, fresh},
		{fresh, Attempt{Outcome: Refused, Maybe: true}, Fail, maybe},
		{unconfirmed, Attempt{Outcome: Refused}, Fail, maybe},
		{fresh, Attempt{Outcome: Gone}, Reopen, fresh},
		{fresh, Attempt{Outcome: Gone, Last: true}, Fail, fresh},
		{fresh, Attempt{Outcome: Gone, Maybe: true}, Fail, maybe},
		{maybe, Attempt{Outcome: Gone}, Fail, maybe},
		{unconfirmed, Attempt{Outcome: Gone}, Fail, maybe},
		{fresh, Attempt{}, Fail, maybe},
	} {
		next, after := Decide(c.before, c.attempt)
		require.Equal(t, c.next, next, "case %d", i)
		require.Equal(t, c.after, after, "case %d", i)
	}
}

func TestParse(t *testing.T) {
	list, stream := Request{Verb: RPush, Jobs: 2}, Request{Verb: XAdd, Jobs: 2}
	third := Request{Verb: XAdd, Role: Follower, BatchStart: 10, Number: 13, Jobs: 1}
	for _, c := range []struct {
		request Request
		reply   string
		outcome Outcome
		result  Result
	}{
		{list, "ran 4 ok", Applied, Result{Previous: 4, Added: 2}},
		{list, "again 4 -WRONGTYPE a - b", Applied, Result{Repeat: true, Previous: 4, Err: "WRONGTYPE a - b"}},
		{list, "ran 4 -@user_script: 9: -OOM no\r\n", Applied, Result{Previous: 4, Err: "OOM no"}},
		{stream, "ran 0 1-0 1-1", Applied, Result{Added: 2, IDs: []string{"1-0", "1-1"}}},
		{stream, "ran 0 1-0 -ERR x", Applied, Result{Added: 1, IDs: []string{"1-0"}, Err: "ERR x"}},
		{Request{Verb: XAdd}, "again 0", Applied, Result{Repeat: true}},
		{list, "ran 4:4!1-2 ok", Applied, Result{Previous: 4, Added: 2, Gaps: []lanetrace.Gap{{From: 1, To: 2}}}},
		{list, "ran 4:4!1 ok", Unknown, Result{}},
		{list, "gone", Gone, Result{}},
		{Request{Fast: true}, "undone", Refused, Result{}},
		{Request{Fast: true}, "stale", NoReply, Result{}},
		{list, "stale", Unknown, Result{}},
		{list, "again 4 ?", Unknown, Result{}},
		{list, "again 4", Unknown, Result{}},
		{list, "ran x ok", Unknown, Result{}},
		{stream, "ran 0 1-0", Unknown, Result{}},
		{stream, "ran 0 1-0 1-1 1-2", Unknown, Result{}},
		{third, "ran 10:10 1-2", Applied, Result{Previous: 10, Omits: true, Added: 1, IDs: []string{"1-2"}}},
		{third, "again 10:10 1-0 1-1 1-2", Applied, Result{Repeat: true, Previous: 10, Earlier: 2, Added: 3, IDs: []string{"1-0", "1-1", "1-2"}}},
		{third, "again 11:11 1-1 1-2", Unknown, Result{}}, // it lacks the id of the first part
		{third, "again 10:10 1-0 -ERR x", Unknown, Result{}},
		{third, "again 10:10 1-0 1-1", Unknown, Result{}},
		{Request{Verb: XAdd, Role: Follower, Number: 3, Jobs: 2, Calls: Calls{Layout: "x"}}, "ran 1 1-0 1-1", Applied, Result{Previous: 1, Added: 2}},
		{Request{Verb: Eval, Role: Follower, Number: 2, Jobs: 1}, "ran 1:x _\r\n_\r\n", Unknown, Result{}},
		{Request{Verb: Eval, Role: Follower, Number: 3, Jobs: 2}, "ran 2:2 _\r\n", Unknown, Result{}},
	} {
		outcome, result := c.request.Parse(c.reply)
		require.Equal(t, c.outcome, outcome, c.reply)
		require.Equal(t, c.result, result, c.reply)
	}
}

func TestOverheadBoundsEveryForm(t *testing.T) {
	const wait = len("*4\r\n$7\r\nWAITAOF\r\n$1\r\n1\r\n$19\r\n9223372036854775807\r\n$6\r\n120000\r\n")
	for _, key := range []string{"k", strings.Repeat("k", 10000)} {
		for _, r := range []Request{{Verb: XAdd, First: "MAXLEN"}, {Verb: RPush}, {Verb: RPush, Fast: true}} {
			r.Key = key
			r.Lane = New(key, strings.Repeat("R", 64), time.Time{}).Name
			r.Number = 1 << 63
			r.Jobs = MaxJobs
			r.Words = MaxBytes
			require.LessOrEqual(t, len(r.AppendTail(r.AppendHead(nil)))+wait, Overhead(key))
		}
		for _, number := range []uint64{Probe, 1 << 63} {
			r := Request{Verb: Eval, Key: key, Lane: New(key, strings.Repeat("R", 64), time.Time{}).Name, Number: number, Script: NewScript(key)}
			require.LessOrEqual(t, len(r.AppendHead(nil))+wait, Overhead(key)+r.Script.Overhead())
		}
	}
}

// The monotonic clock stands still while a machine sleeps, and the wall clock can be set back.
func TestALaneExpiresByEitherClock(t *testing.T) {
	// time.Now reads its two clocks one after the other, so they disagree by nanoseconds about most intervals.
	first := time.Now()
	second := first
	wall := func(from, to time.Time) time.Duration { return to.Round(0).Sub(from.Round(0)) }
	for tries := 0; second.Sub(first) == wall(first, second); tries++ {
		if tries == 100_000 {
			t.Skip("the two clocks of this system advance together")
		}
		second = time.Now()
	}

	// The clock that is ahead in one direction is behind in the other.
	for _, pair := range [][2]time.Time{{first, second}, {second, first}} {
		from, to := pair[0], pair[1]
		l := New("k", "R", from)
		end := to.Add(TTL/2 - max(to.Sub(from), wall(from, to)))
		require.True(t, l.Unexpired(end.Add(-1)))
		require.False(t, l.Unexpired(end), "monotonic %v, wall %v", end.Sub(from), wall(from, end))
	}
}
