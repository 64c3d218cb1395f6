package wire

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"

	"github.com/fdengine/fullduplex/proto/resp"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

var moment = time.UnixMilli(1_700_000_000_123)

func TestRequestsAndRepliesRoundTrip(t *testing.T) {
	job := Job{ID: "a", Queue: "mail", Payload: []byte("x\r\n\x00"), Priority: -3, Due: moment, Tries: 4, Backoff: time.Minute}
	for _, q := range []Request{
		Hello{}, Hello{"pass word"}, Ping{}, Submit{Job: job, Since: moment},
		Submit{Job: Job{ID: "a", Queue: "q", Payload: []byte{}}}, Get{"a"}, GetBrief{"a"}, ListNoOutput{Full: true},
		List{}, List{Queue: "mail", State: Failed, After: 7, Count: 20, Full: true}, Cancel{"a"}, Retry{"a"}, Lease{"mail", "w1", 10, time.Minute, time.Second},
		Renew{"a", 9, time.Minute}, Finish{"a", 9, false, []byte("42")}, Finish{"a", 9, true, []byte("exit 1")},
		Join{Member{"w1", "host=a pid=3", []string{"mail"}, []string{"mail", "web"}}}, Heartbeat{}, GetStats{},
	} {
		got, err := ReadRequest(q.Append(nil))
		require.NoError(t, err, "%T", q)
		require.Equal(t, q, got)
	}

	record := Record{Job: job, State: Running, Index: 7, Token: 9, Until: moment, Runs: 2, Worker: "w1", Output: []byte("no")}
	record.Submitted = moment
	record.Started = moment.Add(time.Second)
	record.Ended = moment.Add(time.Minute)
	record.FailingSince = moment.Add(time.Hour)
	record.Errors = []RunError{{1, moment, "w0", []byte("no"), "signal: killed"}, {Run: 2}}
	got, err := ReadJob(AppendJob(nil, &record))
	require.NoError(t, err)
	require.Equal(t, &record, got)
	got, err = ReadJob(AppendJob(nil, nil))
	require.NoError(t, err)
	require.Nil(t, got)
	page, err := ReadPage(AppendPage(nil, Page{Next: 3, Jobs: []Record{record, record}}))
	require.NoError(t, err)
	require.Equal(t, Page{Next: 3, Jobs: []Record{record, record}}, page)
	jobs, err := ReadJobs(AppendJobs(nil, []Record{record}))
	require.NoError(t, err)
	require.Equal(t, []Record{record}, jobs)
	welcome, err := ReadWelcome(AppendWelcome(nil, Welcome{"h:1", 8}))
	require.NoError(t, err)
	require.Equal(t, Welcome{"h:1", 8}, welcome)
	index, err := ReadIndex(AppendIndex(nil, 12))
	require.NoError(t, err)
	require.EqualValues(t, 12, index)
	require.NoError(t, ReadOK(AppendOK(nil)))
	stats := Stats{
		Node: "h:1", Term: 3, Nodes: []string{"h:1", "h:2"}, Queues: []Queue{{"mail", 1, 2, 3, 4, 5, 6, 7, moment, 8, moment, QueueLimits{9, 0.25}}, {Name: "web"}},
		Members: []Joined{{Member{"w1", "i", []string{"a"}, nil}, "h:9", moment, moment}},
		Last:    9,
	}
	gotStats, err := ReadStats(AppendStats(nil, &stats))
	require.NoError(t, err)
	require.Equal(t, stats, gotStats)
	event := Event{End, "mail", "a", Done, []byte("42")}
	gotEvent, err := ReadEvent(AppendEvent(nil, &event))
	require.NoError(t, err)
	require.Equal(t, event, gotEvent)
}

func TestRefusalRoundTripsAndMatchesErrorsIs(t *testing.T) {
	for _, want := range []*Refusal{
		{Word: Redirect, Term: 7, Addr: "[::1]:99"}, {Word: NotReady, Term: 8, Retry: 25 * time.Millisecond, Text: "catching up with the log"},
		{Word: Exists, Index: 3}, {Word: Exists, Index: 3, State: Canceled}, {Word: Invalid, Text: "a=b is not an option"}, {Word: Stale},
	} {
		err := ReadOK(AppendError(nil, want))
		require.Equal(t, want, err)
		require.ErrorIs(t, err, want.Word)
		require.NotErrorIs(t, err, NoJob)
		_, err = ReadStats(AppendError(nil, want))
		require.Equal(t, want, err, "aggregates, too")
	}
	require.Equal(t, "-INVALID two lines\r\n", string(AppendError(nil, errors.New("two\nlines"))))
	require.Equal(t, &Refusal{Word: "FUTURE", Text: "x"}, ReadOK([]byte("-FUTURE x\r\n")))
}

func TestInvalidRequestIsRejectedWithReason(t *testing.T) {
	for line, want := range map[string]string{
		"NOPE":                         `no such command: "NOPE"`,
		"SUBMIT a":                     "SUBMIT has 1 arguments: want at least 3",
		"submit a q x PRIORITY 5000":   "priority is 5000: want -1000 to 1000",
		"SUBMIT a q x COLOUR red":      `"COLOUR" is not an option`,
		"SUBMIT a q x DUE":             `"DUE" is not an option, or has no value`,
		"SUBMIT a q x DUE soon":        "an integer",
		"GET a b":                      `an unexpected argument: "b"`,
		"LEASE q w 0 1 1":              "count is 0: want 1 to 1000",
		"LIMIT q 1 fast":               `rate is "fast": want a number`,
		"LIMIT q 1 NaN":                "rate is NaN",
		"LIMIT q 1 -1":                 "rate is -1",
		"LIMIT q -1 0":                 "running is -1",
		"SNOOZE a 1 -1":                "delay-ms is -1",
		"FAIL a 1 x DELAY 99999999999": "delay-ms is 99999999999",
		"DONE a 1 x DELAY 1":           "an unexpected argument",
		"RESCHEDULE a -1":              "before 1970",
		"LIST RETRYING 1 STATE done":   "only waiting jobs",
		"HELLO 3":                      `INVALID HELLO: protocol "3" is not supported: want FD1`,
	} {
		words := strings.Fields(line)
		frame := resp.AppendArrayHeader(nil, len(words))
		for _, w := range words {
			frame = resp.AppendBulkString(frame, w)
		}
		_, err := ReadRequest(frame)
		require.ErrorIs(t, err, Invalid, line)
		require.ErrorContains(t, err, want, line)
	}
}

func TestExtraFieldsAreSkippedAndMissingFieldsAreZero(t *testing.T) {
	w, err := ReadWelcome([]byte("*4\r\n$3\r\nh:1\r\n$1\r\n8\r\n*2\r\n:1\r\n:2\r\n+new\r\n"))
	require.NoError(t, err)
	require.Equal(t, Welcome{"h:1", 8}, w)
	w, err = ReadWelcome([]byte("*1\r\n$3\r\nh:1\r\n"))
	require.NoError(t, err)
	require.Equal(t, Welcome{Node: "h:1"}, w)
}

func FuzzReadRequest(f *testing.F) {
	f.Add(Submit{Job{ID: "a", Queue: "q", Due: moment}, moment, "x"}.Append(nil))
	f.Add(Join{Member{"w1", "", []string{"a"}, nil}}.Append(nil))
	f.Fuzz(func(t *testing.T, frame []byte) {
		q, err := ReadRequest(frame)
		if err != nil {
			require.ErrorAs(t, err, new(*Refusal))
			return
		}
		again, err := ReadRequest(q.Append(nil))
		require.NoError(t, err)
		require.Equal(t, q, again)
	})
}
