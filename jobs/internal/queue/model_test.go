package queue

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/faults/tally"
	"github.com/fdengine/fullduplex/jobs/wire"
)

// model is a simple reference implementation of State that scans all jobs for each operation.
type model struct {
	now  time.Time
	last uint64
	jobs []*modelJob

	limits   wire.QueueLimits // limits of "q", the model's only queue
	next     time.Time        // time at which the rate limit schedules the next run
	replaced map[string]bool  // replaced jobs, keyed by job id + REPLACE request id
}

type modelJob struct {
	wire.Record
	payload       string // payload, kept after the job has ended
	readyAt       time.Time
	forget        time.Time
	reportedToken uint64
	ready         time.Time // when the job became ready to lease; zero if it is not ready
	request       string    // request id of the REPLACE that created the job, if any
	snoozed       bool
	position      uint64 // position among the ready jobs of the same priority
}

func (m *model) find(id string) *modelJob {
	for _, j := range m.jobs {
		if j.ID == id {
			return j
		}
	}
	return nil
}

func (m *model) end(j *modelJob, state wire.State) {
	j.State = state
	j.Token = 0
	j.Ended = m.now
	j.ready = time.Time{}
	j.forget = m.now.Add(wire.Keep)
	if state == wire.Done {
		j.FailingSince = time.Time{}
	}
	if state == wire.Failed {
		j.forget = m.now.Add(wire.KeepFailed)
	}
}

func (m *model) wait(j *modelJob, until time.Time) {
	j.State = wire.Waiting
	j.readyAt = until
	j.ready = (time.Time{})
	j.Ended = (time.Time{})
	if !until.After(m.now) {
		j.ready = m.now
	}
	if j.snoozed && !j.ready.IsZero() {
		m.last++
		j.snoozed, j.position = false, m.last
	}
}

// fail records a failed run, and reports whether the job has tries left.
func (m *model) fail(j *modelJob, output string) bool {
	j.Errors = append(j.Errors, wire.RunError{Run: j.Runs, At: m.now, Output: []byte(output)})
	j.Errors = j.Errors[max(0, len(j.Errors)-wire.MaxErrors):]
	if j.FailingSince.IsZero() {
		j.FailingSince = m.now
	}
	if j.Runs >= j.Tries {
		m.end(j, wire.Failed)
	}
	return j.Runs < j.Tries
}

func (m *model) hasSlot() bool { return m.limits.Running == 0 || m.queue().Running < m.limits.Running }

func (m *model) mayStart() bool { return m.hasSlot() && m.next.Sub(m.now) <= 100*time.Millisecond }

func (m *model) interval() time.Duration { return time.Duration(float64(time.Second) / m.limits.Rate) }

// queue returns the expected statistics of the queue, without the cumulative totals.
func (m *model) queue() wire.Queue {
	q := wire.Queue{Name: "q", Limits: m.limits}
	earliest := func(of *time.Time, at time.Time) {
		if of.IsZero() || at.Before(*of) {
			*of = at
		}
	}
	for _, j := range m.jobs {
		switch {
		case !j.ready.IsZero():
			q.Waiting++
			earliest(&q.Oldest, j.ready)
		case j.State == wire.Waiting:
			q.Delayed++
		case j.State == wire.Running:
			q.Running++
		case j.State == wire.Failed:
			q.Failed++
		}
		if j.State == wire.Waiting && j.Runs > 0 {
			q.Retrying++
			earliest(&q.FailingSince, j.FailingSince)
		}
	}
	return q
}

// requireSame checks that s matches the model in its queue statistics and its job histories, which
// it lists in small pages.
func (m *model) requireSame(t *testing.T, s *State, at string) {
	got := append(s.Queues(), wire.Queue{Name: "q"})[0]
	got.Submitted = 0
	got.Done = 0
	got.Failures = 0
	require.Equal(t, m.queue(), got, at)
	history := func(j wire.Record) wire.Record {
		return wire.Record{
			Index: j.Index, State: j.State, Runs: j.Runs, Submitted: j.Submitted, Started: j.Started, Ended: j.Ended,
			FailingSince: j.FailingSince, Errors: j.Errors,
		}
	}
	for _, q := range []wire.List{{Newest: true, Full: true}, {Retrying: true}, {Queue: "q", Retrying: true, Newest: true}} {
		var want, got []wire.Record
		for _, j := range m.jobs {
			if h := history(j.Record); !q.Retrying || j.State == wire.Waiting && j.Runs > 0 {
				if !q.Full {
					h.Errors = h.Errors[len(h.Errors)-1:]
				}
				want = append(want, h)
			}
		}
		q.Count = 3
		if q.Newest {
			slices.Reverse(want)
		}
		for more := true; more; more = q.After != 0 {
			page := s.List(q)
			for _, j := range page.Jobs {
				got = append(got, history(j))
			}
			q.After = page.Next
		}
		require.Equal(t, want, got, at)
	}
}

func (m *model) tick(now time.Time) {
	m.now = now
	byDue := func(a, b *modelJob) int { return a.readyAt.Compare(b.readyAt) }
	for _, j := range slices.SortedStableFunc(slices.Values(m.jobs), byDue) {
		if j.State == wire.Running && !j.Until.After(now) && m.fail(j, `the lease of worker "" ended`) ||
			j.State == wire.Waiting && j.ready.IsZero() && !j.readyAt.After(now) {
			m.wait(j, now)
		}
	}
	m.jobs = slices.DeleteFunc(m.jobs, func(j *modelJob) bool { return j.State.HasEnded() && !j.forget.After(now) })
}

// run applies q to the model. It returns the first word of the expected reply or, for a lease, a
// description of the leased jobs.
func (m *model) run(q wire.Request) string {
	switch q := q.(type) {
	case wire.Submit:
		switch j := m.find(q.ID); {
		case q.Replace != "" && m.replaced[q.ID+q.Replace]:
			return string(wire.Exists)
		case j == nil:
		case q.Replace != "" && q.Replace != j.request && j.State.HasEnded():
			m.replaced[q.ID+j.request] = true
			m.jobs = slices.DeleteFunc(m.jobs, func(other *modelJob) bool { return other == j })
		case (q.Replace == "" || q.Replace == j.request) && j.payload == string(q.Payload):
			return string(wire.Exists)
		default:
			return string(wire.Conflict)
		}
		m.last++
		j := &modelJob{Record: wire.Record{Job: q.Job, Index: m.last, Submitted: m.now}, payload: string(q.Payload), request: q.Replace, position: m.last}
		m.wait(j, q.Due)
		m.jobs = append(m.jobs, j)
		return "OK"
	case wire.Limit:
		if m.limits.Rate != 0 && !m.next.IsZero() {
			m.next = m.next.Add(-m.interval())
		}
		m.limits = q.QueueLimits
		if q.Rate == 0 || m.next.IsZero() {
			m.next = time.Time{}
		} else {
			m.next = m.next.Add(m.interval())
		}
		return "OK"
	case wire.Snooze:
		j := m.find(q.ID)
		switch {
		case j != nil && q.Token != 0 && j.reportedToken == q.Token && j.State != wire.Done:
			return "OK"
		case j == nil || q.Token == 0 || j.Token != q.Token:
			return string(wire.Stale)
		}
		j.reportedToken = q.Token
		j.Token = 0
		j.Runs = j.Runs - 1
		if j.Runs == 0 {
			j.FailingSince = time.Time{}
		}
		j.snoozed = q.Delay > 0
		m.wait(j, m.now.Add(q.Delay))
		return "OK"
	case wire.FailAfter:
		j := m.find(q.ID)
		live := j != nil && q.Token != 0 && j.Token == q.Token
		reply := m.run(wire.Finish{ID: q.ID, Token: q.Token, Failed: true, Output: q.Output})
		if live && j.State == wire.Waiting {
			m.wait(j, m.now.Add(q.Delay))
		}
		return reply
	case wire.Reschedule:
		j := m.find(q.ID)
		if j == nil {
			return string(wire.NoJob)
		} else if j.State != wire.Waiting {
			return string(wire.Ended)
		} else if j.ready.IsZero() || q.Due.After(m.now) {
			j.Token = 0
			m.wait(j, q.Due)
		}
		return "OK"
	case wire.Lease:
		got := ""
		for range q.Count {
			var best *modelJob
			for _, j := range m.jobs {
				if j.State == wire.Waiting && j.Queue == q.Queue && !j.readyAt.After(m.now) &&
					(best == nil || j.Priority > best.Priority || j.Priority == best.Priority && j.position < best.position) {
					best = j
				}
			}
			if best == nil || !m.mayStart() {
				break
			}
			m.last++
			best.State = wire.Running
			best.Token = m.last
			best.Until = m.now.Add(q.For)
			best.Runs = best.Runs + 1
			best.Started = m.now
			best.ready = time.Time{}
			if m.limits.Rate != 0 {
				m.next = slices.MaxFunc([]time.Time{m.next, m.now}, time.Time.Compare).Add(m.interval())
			}
			got += fmt.Sprintf("%s %d %s;", best.ID, best.Token, best.payload)
		}
		return got
	case wire.Renew:
		if j := m.find(q.ID); j != nil && q.Token != 0 && j.Token == q.Token && (j.State == wire.Running || m.hasSlot()) {
			j.State = wire.Running
			j.Until = m.now.Add(q.For)
			j.ready = time.Time{}
			return "OK"
		}
		return string(wire.Stale)
	case wire.Finish:
		j := m.find(q.ID)
		switch {
		case j == nil || q.Token == 0:
			return string(wire.Stale)
		case j.reportedToken == q.Token && q.Failed == (j.State != wire.Done):
			return "OK"
		case j.Token != q.Token:
			return string(wire.Stale)
		}
		j.reportedToken, j.Token = q.Token, 0
		if !q.Failed {
			m.end(j, wire.Done)
		} else if m.fail(j, string(q.Output)) {
			m.wait(j, m.now.Add(j.Backoff<<(j.Runs-1)))
		}
		return "OK"
	case wire.Cancel:
		j := m.find(q.ID)
		if j == nil {
			return string(wire.NoJob)
		} else if j.State == wire.Done {
			return string(wire.Ended)
		} else if j.State != wire.Canceled {
			m.end(j, wire.Canceled)
		}
		return "OK"
	case wire.Retry:
		j := m.find(q.ID)
		if j == nil {
			return string(wire.NoJob)
		} else if j.State != wire.Failed {
			return string(wire.Ended)
		}
		j.Runs, j.FailingSince = 0, time.Time{}
		m.wait(j, m.now)
		return "OK"
	}
	panic(q)
}

func TestRandomRequestsMatchModelOnEveryReplica(t *testing.T) {
	for seed := range uint64(tally.Count(7, 40)) {
		rnd := rand.New(rand.NewPCG(seed, 0))
		r, m := newRig(t), &model{replaced: map[string]bool{}}
		replica := New()
		pick := func(all ...time.Duration) time.Duration { return all[rnd.IntN(len(all))] }
		for step := range 300 {
			id := string(rune('a' + rnd.IntN(2+int(seed%7))))
			var token uint64
			if j := m.find(id); j != nil {
				token = []uint64{j.Token, j.Token, j.reportedToken, max(j.Token, 1) - 1}[rnd.IntN(4)]
			}
			var q wire.Request
			switch rnd.IntN(16) {
			case 0, 1, 2:
				j := wire.Job{ID: id, Queue: "q", Payload: []byte(fmt.Sprint(rnd.IntN(5) / 4)), Priority: rnd.IntN(3), Tries: 1 + rnd.IntN(3)*rnd.IntN(5), Backoff: time.Second}
				if rnd.IntN(3) == 0 {
					j.Due = r.at.Add(time.Minute)
				}
				q = wire.Submit{Job: j, Replace: []string{"", "", "x", fmt.Sprint(step / 20)}[rnd.IntN(4)]}
			case 3, 4, 9, 10, 11:
				q = wire.Lease{Queue: "q", Count: 1 + rnd.IntN(2), For: pick(time.Second, time.Minute)}
			case 5:
				q = wire.Renew{ID: id, Token: token, For: time.Minute}
			case 6:
				q = wire.Finish{ID: id, Token: token, Failed: rnd.IntN(2) == 0, Output: fmt.Append(nil, step)}
			case 7:
				q = wire.Cancel{ID: id}
			case 8:
				q = wire.Retry{ID: id}
			case 12:
				q = wire.Snooze{ID: id, Token: token, Delay: pick(0, time.Minute)}
			case 13:
				q = wire.FailAfter{ID: id, Token: token, Output: fmt.Append(nil, step), Delay: pick(0, time.Minute)}
			case 14:
				q = wire.Reschedule{ID: id, Due: r.at.Add(pick(-time.Hour, time.Minute))}
			case 15:
				q = wire.Limit{Queue: "q", QueueLimits: wire.QueueLimits{Running: rnd.IntN(3), Rate: []float64{0, 0.5, 10}[rnd.IntN(3)]}}
			}
			r.at = r.at.Add(pick(0, 0, 0, 50*time.Millisecond, time.Second, time.Second, time.Minute, pick(0, wire.Keep)))
			m.tick(r.at)
			want, wasReady := m.run(q), r.Ready("q")
			reply := r.apply(q)
			require.Equal(t, want, summarizeReply(t, q, reply), "seed %d, step %d: %#v", seed, step, q)
			if events := r.Events(); !wasReady && r.Ready("q") {
				require.Contains(t, events, wire.Event{Kind: wire.Work, Queue: "q"}, "seed %d, step %d", seed, step)
			}

			same, err := replica.Apply(nil, q.Append(AppendEntry(nil, r.at)))
			require.NoError(t, err)
			require.Equal(t, string(reply), string(same), "seed %d, step %d", seed, step)
			switch step % 100 { // periodically restore the replica from its own snapshot
			case 25:
				replica = saved(t, replica)
			case 75:
				var local bytes.Buffer
				require.NoError(t, replica.Snapshot().WriteLocal(&local))
				c, err := ParseLocal(local.Bytes(), nil)
				require.NoError(t, err)
				replica, err = c.State()
				require.NoError(t, err)
			}
			if step%5 == 0 {
				m.requireSame(t, replica, fmt.Sprintf("seed %d, step %d", seed, step))
			}
		}
		var a, b bytes.Buffer
		require.NoError(t, r.Snapshot().Write(&a))
		require.NoError(t, replica.Snapshot().Write(&b))
		require.Equal(t, a.String(), b.String(), "seed %d", seed)
		r.pass(wire.KeepFailed + wire.Keep)
		r.pass(wire.KeepFailed)
		for _, j := range r.jobs {
			require.False(t, names[j.state].HasEnded())
		}
	}
}

func saved(t *testing.T, s *State) *State {
	var b bytes.Buffer
	require.NoError(t, s.Snapshot().Write(&b))
	again, err := Read(&b)
	require.NoError(t, err)
	return again
}

func summarizeReply(t *testing.T, q wire.Request, reply []byte) (got string) {
	if _, ok := q.(wire.Lease); ok {
		jobs, err := wire.ReadJobs(reply)
		require.NoError(t, err)
		for _, j := range jobs {
			got += fmt.Sprintf("%s %d %s;", j.ID, j.Token, j.Payload)
		}
		return got
	}
	err := wire.ReadOK(reply)
	if _, submit := q.(wire.Submit); submit {
		_, err = wire.ReadIndex(reply)
	}
	if err == nil {
		return "OK"
	}
	return string(err.(*wire.Refusal).Word)
}
