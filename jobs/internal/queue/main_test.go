package queue

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"

	"github.com/fdengine/fullduplex/jobs/wire"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// rig applies requests to a State, using a clock that the test controls.
type rig struct {
	t *testing.T
	*State
	at time.Time
}

func newRig(t *testing.T) *rig { return &rig{t, New(), time.UnixMilli(1_700_000_000_000)} }

func (r *rig) pass(d time.Duration) {
	r.at = r.at.Add(d)
	r.apply()
}

func (r *rig) apply(all ...wire.Request) []byte {
	entry := AppendEntry(nil, r.at)
	for _, q := range all {
		entry = q.Append(entry)
	}
	replies, err := r.Apply(nil, entry)
	require.NoError(r.t, err)
	clear(entry) // the State must not keep references into the entry
	return replies
}

func (r *rig) submit(j wire.Job) error {
	_, err := wire.ReadIndex(r.apply(wire.Submit{Job: j}))
	return err
}

// lease leases the next job of queue "q" for a minute. It returns a zero Record if no job is ready.
func (r *rig) lease(worker string) wire.Record {
	jobs, err := wire.ReadJobs(r.apply(wire.Lease{Queue: "q", Worker: worker, Count: 1, For: time.Minute}))
	require.NoError(r.t, err)
	if len(jobs) == 0 {
		return wire.Record{}
	}
	return jobs[0]
}

func (r *rig) do(q wire.Request) error { return wire.ReadOK(r.apply(q)) }

func testJob(id string) wire.Job {
	return wire.Job{ID: id, Queue: "q", Payload: []byte("payload of " + id)}
}
