package enqueue_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/enqueue"
	"github.com/fdengine/fullduplex/fdengine"
)

// killAll makes the jobs of the queues dead.
func (r *setRig) killAll(queues ...string) {
	defer r.run(reject)()
	r.awaitEmpty(queues...)
}

func TestTheIDOfADeadJobIsErrDead(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		name        string
		remember    time.Duration
		expired     bool
		afterDelete error
	}{
		{"plain", 0, false, nil},
		{"remembered", time.Hour, false, enqueue.ErrExists},
		{"no longer remembered", time.Hour, true, nil},
	} {
		t.Run(c.name, func(t *testing.T) {
			r := newSetRig(t)
			r.produce(enqueue.StreamOptions{Remember: c.remember, MaxBacklog: 2})
			r.add(2, "a")
			r.killAll("a")
			if c.expired {
				require.Equal(t, 1, r.server.Int("DEL", streamOf("a")+":sent:a/0"))
			}

			job := enqueue.Job{Queue: "a", ID: "a/0"}
			for range 2 {
				err := r.enqueue(job)
				require.ErrorIs(t, err, enqueue.ErrDead)
				require.NotErrorIs(t, err, enqueue.ErrExists)
				require.Equal(t, fdengine.Answered, fdengine.FateOf(err))
				require.ErrorContains(t, err, "requeue it, or delete it from the dead jobs")
			}
			require.Zero(t, r.server.Int("XLEN", streamOf("a")))
			require.NoError(t, r.enqueue(enqueue.Job{Queue: "b", ID: job.ID}))

			require.Equal(t, 1, r.count(r.worker.Queue("a").Requeue(t.Context(), "a/1")))
			require.ErrorIs(t, r.enqueue(enqueue.Job{Queue: "a", ID: "a/1"}), enqueue.ErrExists)
			require.Equal(t, 1, r.count(r.worker.Queue("a").DeleteDead(t.Context(), job.ID)))
			require.ErrorIs(t, r.enqueue(job), c.afterDelete)
		})
	}
}

func TestAQueueWithMaxBacklogDeadJobsRefusesNewOnes(t *testing.T) {
	r := newSetRig(t)
	r.produce(enqueue.StreamOptions{MaxBacklog: 3, Remember: time.Hour})
	r.add(3, "a")
	r.killAll("a")

	job := enqueue.Job{Queue: "a", ID: "new"}
	err := r.enqueue(job)
	require.ErrorIs(t, err, enqueue.ErrBacklog)
	require.Equal(t, fdengine.Answered, fdengine.FateOf(err))
	require.ErrorContains(t, err, "delete them from the dead jobs")
	require.Zero(t, r.server.Int("XLEN", streamOf("a")))
	r.add(3, "b")

	require.Equal(t, 1, r.count(r.worker.Queue("a").DeleteDead(t.Context(), "a/0")))
	require.NoError(t, r.enqueue(job))
}

func TestAStreamJobStoresItsTriesAndTimeout(t *testing.T) {
	r := newSetRig(t)
	require.NoError(t, r.enqueue(enqueue.Job{ID: "own", Tries: 3, Timeout: 1500*time.Millisecond + 1}))
	require.NoError(t, r.enqueue(enqueue.Job{ID: "plain"}))

	entries, err := r.client.XRange(t.Context(), streamOf("default"), "-", "+")
	require.NoError(t, err)
	require.Equal(t, map[string]string{"fd.id": "own", "payload": "", "fd.tries": "3", "fd.timeout": "1501"}, entries[0].Fields)
	require.Equal(t, map[string]string{"fd.id": "plain", "payload": ""}, entries[1].Fields)
}

func TestOnlyAJobThatIsDueLaterIsPlanned(t *testing.T) {
	t.Parallel()
	for _, remember := range []time.Duration{0, time.Hour} {
		t.Run(remember.String(), func(t *testing.T) {
			r := newSetRig(t)
			r.produce(enqueue.StreamOptions{Remember: remember})
			due := time.Now().Add(time.Hour).Truncate(time.Millisecond)
			for _, job := range []enqueue.Job{
				{ID: "first", Due: due},
				{ID: "fd.due", Payload: []byte("1")},
				{ID: "past", Due: due.Add(-2 * time.Hour)},
				{ID: "second", Task: "t", Tries: 2, Due: due.Add(time.Second), Headers: map[string]string{"a": "b"}},
				{ID: "now", Task: "fd.due"},
			} {
				require.NoError(t, r.producer.EnqueueAsync(t.Context(), job, func(_ string, err error) { assert.NoError(t, err) }))
			}
			require.NoError(t, second(r.producer.Shutdown(t.Context())))

			key := streamOf("default")
			require.Equal(t, 2, r.server.Int("ZCARD", key+":planned"))
			for id, at := range map[string]time.Time{"first": due, "second": due.Add(time.Second)} {
				entry := r.server.Text("HGET", key+":ids", id)
				require.Equal(t, fmt.Sprint(at.UnixMilli()), r.server.Text("ZSCORE", key+":planned", entry))
			}
		})
	}
}
