package main

import (
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/jobs/wire"
)

func TestLedgerDetectsEachViolation(t *testing.T) {
	job := func(id string) wire.Job { return wire.Job{ID: id, Payload: []byte("pay 100"), Tries: 2} }
	run := func(id string, attempt int, token uint64) *wire.Record {
		return &wire.Record{Job: job(id), Runs: attempt, Token: token}
	}
	a, b := wire.Record{Job: job("a"), Index: 1}, wire.Record{Job: job("b"), Index: 2}
	past, future := time.Now().Add(-time.Hour), time.Now().Add(time.Hour)
	list := func(l *ledger, listing ...wire.Record) { l.audit(listing, future, past) }

	replace := func(l *ledger, generationsAndIndexes ...int) {
		l.sendReplaceable("r")
		for pair := range slices.Chunk(generationsAndIndexes, 2) {
			l.sawGeneration("r", pair[0], uint64(pair[1]))
		}
	}
	starts := func(l *ledger, interval time.Duration) {
		l.ran(run("b", 1, 11))
		l.sawLimited(wire.Queue{Limits: limits}, 99)
		for i := range 12 {
			l.mu.starts[uint64(100+i)] = past.Add(time.Duration(i) * interval)
		}
		l.sawLimited(wire.Queue{Limits: limits}, 200)
		l.auditRuns()
	}

	// In each case a and b are acknowledged, c is only sent, and a has run with token 10.
	for _, c := range []struct {
		name   string
		script func(*ledger)
		want   violation
	}{
		{"all listed and run", func(l *ledger) { l.ran(run("b", 1, 11)); list(l, a, b); l.auditRuns() }, ""},
		{"replay with the same index", func(l *ledger) { l.ack("a", 1) }, ""},
		{"unacknowledged job exists", func(l *ledger) { list(l, a, b, wire.Record{Job: job("c"), Index: 3}) }, ""},
		{"acknowledged during the listing", func(l *ledger) { l.audit(nil, past, past) }, ""},
		{"finished job forgotten in time", func(l *ledger) { l.audit([]wire.Record{b}, future, future) }, ""},
		{"attempts recorded out of order", func(l *ledger) { l.ran(run("b", 2, 12)); l.ran(run("b", 1, 11)) }, ""},
		{"attempt repeated after a snooze", func(l *ledger) { l.ranLimited(run("b", 1, 11)); l.ranLimited(run("b", 1, 12)); l.auditRuns() }, ""},
		{"replacements repeated", func(l *ledger) { replace(l, 0, 5, 1, 6, 0, 5, 1, 6) }, ""},
		{"starts on schedule", func(l *ledger) { starts(l, 100*time.Millisecond) }, ""},

		{"no run after a snooze", func(l *ledger) { l.ranLimited(run("b", 1, 11)); l.auditRuns() }, spentTry},
		{"repeat replaces again", func(l *ledger) { replace(l, 0, 5, 0, 6) }, duplicated},
		{"replacement has no effect", func(l *ledger) { replace(l, 0, 5, 1, 5) }, lost},
		{"starts too fast", func(l *ledger) { starts(l, 40*time.Millisecond) }, overLimit},
		{"limits lost", func(l *ledger) { l.sawLimited(wire.Queue{}, 1) }, overLimit},
		{"too many running", func(l *ledger) { starts(l, time.Second); l.sawLimited(wire.Queue{Limits: limits, Running: 3}, 300) }, overLimit},
		{"waiting job missing", func(l *ledger) { list(l, a) }, lost},
		{"finished job forgotten early", func(l *ledger) { list(l, b) }, lost},
		{"old waiting job missing", func(l *ledger) { l.audit(nil, future, future) }, lost},
		{"missing and then back", func(l *ledger) { list(l, a); list(l, a, b) }, lost},
		{"listed twice", func(l *ledger) { list(l, a, b, b) }, duplicated},
		{"listed at another index", func(l *ledger) { list(l, a, wire.Record{Job: job("b"), Index: 3}) }, duplicated},
		{"replay makes a new job", func(l *ledger) { l.ack("a", 3) }, duplicated},
		{"attempt runs twice", func(l *ledger) { l.ran(run("a", 1, 11)) }, duplicated},
		{"more runs than tries", func(l *ledger) { l.ran(run("a", 2, 11)); l.ran(run("a", 3, 12)) }, duplicated},
		{"listed but never run", func(l *ledger) { list(l, a, b); l.auditRuns() }, neverRan},
		{"token reused", func(l *ledger) { l.ran(run("b", 1, 10)) }, badToken},
		{"token decreases for a job", func(l *ledger) { l.ran(run("a", 2, 9)) }, badToken},
		{"token decreases for a worker", func(l *ledger) { l.ranInOrder(run("b", 1, 9)) }, badToken},
		{"unknown job", func(l *ledger) { l.ran(run("d", 1, 11)) }, corrupted},
		{"payload altered", func(l *ledger) { j := run("b", 1, 11); j.Payload[4] = '9'; l.ran(j) }, corrupted},
	} {
		t.Run(c.name, func(t *testing.T) {
			l := newLedger()
			for _, id := range []string{"a", "b", "c"} {
				l.send(job(id))
			}
			l.ack("a", 1)
			l.ack("b", 2)
			l.ranInOrder(run("a", 1, 10))
			c.script(l)
			want := map[violation]int{}
			if c.want != "" {
				want[c.want] = 1
			}
			v := l.verdict()
			require.Equal(t, want, v.counts)
			require.Len(t, v.examples, len(want))
			require.Equal(t, 2, v.acked)
		})
	}
}
