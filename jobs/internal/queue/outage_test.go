package queue

import (
	"bytes"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/cespare/xxhash/v2"
	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/jobs/wire"
)

var recordReplays = flag.Bool("queue.record", false, "rewrite testdata/replays.txt; use it only on a release")

// Marking an outage visits only the running jobs, or on a large leader it would be the next outage.
// A snapshot in progress is the witness, since it copies each job that is visited.
func TestOutageMarkVisitsOnlyRunningJobs(t *testing.T) {
	r := newRig(t)
	for i := range 20 {
		r.complete(fmt.Sprint("done", i), r.at)
		require.NoError(t, r.submit(wire.Job{ID: fmt.Sprint("delayed", i), Queue: "q", Due: r.at.Add(time.Hour)}))
	}
	require.NoError(t, r.submit(testJob("running")))
	r.lease("w")

	finish := r.BeginSnapshot()
	r.jump(2 * time.Second)
	require.Equal(t, 1, len(r.captures.all[0].early))
	finish(func(step func()) { step() })
}

// Random logs with outages and clock steps give the replies, events and snapshots that they gave in
// release 0.14.0, so that old and new nodes reach the same state. That release wrote the digests.
func TestOutagesReplayAsInTheRelease(t *testing.T) {
	const file = "testdata/replays.txt"
	var got strings.Builder
	for seed := range uint64(20) {
		log := randomLog{rig: newRig(t), rnd: rand.New(rand.NewPCG(seed, 0)), digest: xxhash.New()}
		for step := range 1500 {
			log.applyNext(step, min(5, 1+int(seed%5)+step/100))
			log.snapshot()
		}
		fmt.Fprintf(&got, "seed %d: %016x\n", seed, log.digest.Sum64())
	}

	if *recordReplays {
		require.NoError(t, os.WriteFile(file, []byte(got.String()), 0o644))
	}
	want, err := os.ReadFile(file)
	require.NoError(t, err)
	require.Equal(t, string(want), got.String())
}

// randomLog applies random entries, and hashes all that a client or another node can see of them.
type randomLog struct {
	*rig
	rnd     *rand.Rand
	digest  *xxhash.Digest
	capture func(view func(func())) *Snapshot // finishes the snapshot in progress; nil if there is none
}

// pick returns one of its arguments. These are multiples of 5 s, so that timers of different kinds
// often expire together.
func (l *randomLog) pick(all ...time.Duration) time.Duration { return all[l.rnd.IntN(len(all))] }

// minVersion returns the lowest cluster version that supports the request.
func minVersion(q wire.Request) int {
	switch q := q.(type) {
	case wire.LeaseOnce:
		return 2
	case wire.LeaseNext, wire.Abort, wire.RetryOnce, wire.Pause, wire.Retain, wire.Bulk:
		return 3
	case wire.Snooze, wire.FailAfter, wire.Reschedule, wire.CancelOnce, wire.Limit, wire.Watch, wire.Unwatch:
		return 4
	case wire.SetLimits, wire.WithReason:
		return 5
	case wire.ListNoOutput:
		return minVersion(wire.List(q))
	case wire.List:
		if q.Newest || q.Retrying {
			return 4
		}
	case wire.Submit:
		if q.Replace != "" {
			return 4
		}
		if q.Timeout != 0 {
			return 3
		}
	}
	return 1
}

func (l *randomLog) applyNext(step, version int) {
	l.at = l.at.Add(l.pick(0, 0, 0, 5*time.Second, time.Minute))
	outage := l.rnd.IntN(8) == 0
	if outage {
		l.at = l.at.Add(l.pick(0, 5*time.Second, time.Minute, time.Hour, -5*time.Second, -time.Hour))
	}

	entry := Header{Now: l.at, Version: version, Resume: outage}.Append(nil)
	for i := range 3 {
		if q := l.request(fmt.Sprint(step, "-", i)); minVersion(q) <= version {
			entry = q.Append(entry)
		}
	}

	overdue := l.Overdue(l.at)
	replies, err := l.Apply(nil, entry)
	require.NoError(l.t, err)
	fmt.Fprintf(l.digest, "%t %q", overdue, replies)
	for _, e := range l.Events() {
		_, _ = l.digest.Write(wire.AppendEvent(nil, &e))
	}
}

func (l *randomLog) request(requestID string) wire.Request {
	const quarter = 15 * time.Minute
	id := fmt.Sprint(l.rnd.IntN(25))
	var token uint64
	if j := l.GetBrief(id); j != nil {
		token = j.Token
	}

	job := wire.Job{
		ID: id, Queue: "q", Tries: 1 + l.rnd.IntN(3), Due: l.at.Add(l.pick(0, 0, time.Minute, quarter)),
		Backoff: time.Minute, Timeout: l.pick(0, 0, quarter),
	}
	retention := wire.Retention{Done: l.pick(quarter, 2*quarter), Failed: l.pick(quarter, time.Hour)}
	all := []wire.Request{
		wire.Submit{Job: job, Since: l.at.Add(-l.pick(0, 0, time.Hour))},
		wire.Submit{Job: job, Since: l.at, Replace: requestID},
		wire.Lease{Queue: "q", Worker: "w", Count: 4, For: l.pick(5*time.Second, time.Minute, quarter)},
		wire.Renew{ID: id, Token: token, For: quarter},
		wire.Finish{ID: id, Token: token},
		wire.Finish{ID: id, Token: token, Failed: true},
		wire.Snooze{ID: id, Token: token, Delay: l.pick(time.Minute, quarter)},
		wire.Reschedule{ID: id, Due: l.at.Add(time.Minute), RequestID: requestID},
		wire.Cancel{ID: id},
		wire.Retry{ID: id},
		wire.Retain{Retention: retention, RequestID: requestID},
	}
	return all[l.rnd.IntN(len(all))]
}

// snapshot now and then begins or finishes a snapshot, or restores the State from one.
func (l *randomLog) snapshot() {
	var b bytes.Buffer
	var err error
	switch choice := l.rnd.IntN(150); {
	case l.capture != nil && choice < 10:
		err = l.capture(func(step func()) { step() }).Write(&b)
		l.capture = nil
	case l.capture != nil:
	case choice < 4:
		l.capture = l.BeginSnapshot()
	case choice == 4:
		require.NoError(l.t, l.Snapshot().Write(&b))
		l.State, err = Read(bytes.NewReader(b.Bytes()))
	case choice == 5:
		require.NoError(l.t, l.Snapshot().WriteLocal(&b))
		local, invalid := ParseLocal(b.Bytes(), nil)
		require.NoError(l.t, invalid)
		l.State, err = local.State()
	}
	require.NoError(l.t, err)
	_, _ = l.digest.Write(b.Bytes())
}
