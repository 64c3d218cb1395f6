package queue

import (
	"bytes"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/jobs/wire"
)

// reopenings are the ways in which a State is saved and read again.
var reopenings = map[string]func(*testing.T, *State) *State{
	"in memory": func(_ *testing.T, s *State) *State { return s },
	"snapshot":  saved,
	"backup": func(t *testing.T, s *State) *State {
		var b bytes.Buffer
		require.NoError(t, s.Snapshot().WriteBackup(&b))
		s, err := Read(&b)
		require.NoError(t, err)
		return s
	},
	"local snapshot": func(t *testing.T, s *State) *State {
		var b bytes.Buffer
		require.NoError(t, s.Snapshot().WriteLocal(&b))
		c, err := ParseLocal(b.Bytes(), nil)
		require.NoError(t, err)
		s, err = c.State()
		require.NoError(t, err)
		return s
	},
}

// Each step of a script is an action and a one-letter job id, "version N", or "wait", which
// advances the clock by one second. Jobs with an uppercase id have a higher priority.
func TestOrderAfterSnooze(t *testing.T) {
	for _, c := range []struct{ name, script, want string }{
		{"behind ready jobs", "submit a, submit b, lease a, snooze a, submit c, wait", "bca"},
		{"ahead of later jobs", "submit a, lease a, snooze a, wait, submit b", "ab"},
		{"in the order of waking", "submit a, submit b, lease a, lease b, snooze b, wait, snooze a, wait", "ba"},
		{"each time anew", "submit a, lease a, snooze a, wait, submit b, lease a, snooze a, wait", "ba"},
		{"within its priority", "submit A, submit b, submit C, lease A, snooze A, wait", "CAb"},
		{"when woken early", "submit a, submit b, lease a, snooze a, run a", "ba"},
		{"a hand-back keeps its place", "submit a, submit b, lease a, release a", "ab"},
		{"a retry keeps its place", "submit a, submit b, lease a, fail a, wait", "ab"},
		{"a delayed job keeps its place", "delay a, submit b, wait", "ab"},
		{"a hand-back keeps the new place", "submit a, submit b, lease a, snooze a, wait, submit c, lease b, lease a, release a, release b", "bac"},
		{"a retry keeps the new place", "submit a, submit b, lease a, snooze a, wait, submit c, lease b, lease a, fail a, fail b, wait", "bac"},
		{"version 4 keeps the old place", "version 4, submit a, submit b, lease a, snooze a, wait", "ab"},
		{"a snooze of version 4 keeps the old place", "version 4, submit a, submit b, lease a, snooze a, version 5, wait", "ab"},
	} {
		for how, reopen := range reopenings {
			t.Run(c.name+"/"+how, func(t *testing.T) {
				require.Equal(t, c.want, leaseOrder(t, c.script, reopen))
			})
		}
	}
}

// leaseOrder runs script, reopening the State after each step. It then leases all ready jobs and
// returns their ids in order.
func leaseOrder(t *testing.T, script string, reopen func(*testing.T, *State) *State) (order string) {
	s := New()
	h := Header{Now: time.UnixMilli(1_700_000_000_000), Version: 5}
	tokens := map[string]uint64{}
	apply := func(q wire.Request) []byte {
		reply, err := s.Apply(nil, q.Append(h.Append(nil)))
		require.NoError(t, err)
		require.NotEqual(t, byte('-'), reply[0], string(reply))
		s = reopen(t, s)
		return reply
	}
	lease := func(count int) (ids string) {
		leased, err := wire.ReadJobs(apply(wire.Lease{Queue: "q", Count: count, For: time.Hour}))
		require.NoError(t, err)
		for _, j := range leased {
			ids, tokens[j.ID] = ids+j.ID, j.Token
		}
		return ids
	}
	submitted := ""
	for step := range strings.SplitSeq(script, ", ") {
		switch action, id, _ := strings.Cut(step, " "); action {
		case "submit", "delay":
			j := testJob(id)
			if id < "a" {
				j.Priority = 1
			}
			if action == "delay" {
				j.Due = h.Now.Add(time.Second)
			}
			apply(wire.Submit{Job: j})
			submitted += id
		case "lease":
			require.Equal(t, id, lease(1))
		case "snooze":
			apply(wire.Snooze{ID: id, Token: tokens[id], Delay: time.Second})
		case "release":
			apply(wire.Snooze{ID: id, Token: tokens[id]})
		case "fail":
			apply(wire.FailAfter{ID: id, Token: tokens[id], Delay: time.Second})
		case "run":
			apply(wire.Reschedule{ID: id})
		case "wait":
			h.Now = h.Now.Add(time.Second)
			apply(wire.Pause{Queue: "q", Resume: true}) // changes nothing but the time
		case "version":
			h.Version = int(id[0] - '0')
		default:
			t.Fatal(step)
		}
	}
	listed := ""
	for _, j := range s.List(wire.List{}).Jobs {
		listed += j.ID
	}
	require.Equal(t, submitted, listed)
	return lease(wire.MaxCount)
}

// Jobs that snooze repeatedly and use up a queue's rate limit must not starve the other ready jobs.
func TestSnoozingJobsDoNotStarveAReadyJob(t *testing.T) {
	r := newRig(t)
	require.NoError(t, r.do(wire.Limit{Queue: "q", QueueLimits: wire.QueueLimits{Rate: 5}}))
	for _, id := range "123456789" {
		require.NoError(t, r.submit(testJob(string(id))))
	}
	order := ""
	for range 18 {
		j := r.lease("w")
		require.NoError(t, r.do(wire.Snooze{ID: j.ID, Token: j.Token, Delay: time.Second}))
		order += j.ID
		r.pass(200 * time.Millisecond)
	}
	require.Equal(t, "123456789123456789", order)
}
