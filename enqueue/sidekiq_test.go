package enqueue_test

import (
	"encoding/json"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/enqueue"
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/redis"
)

func TestSidekiqStoresJSON(t *testing.T) {
	r := newRig(t, sidekiq)
	p, classRetry := r.producer(), r.own(enqueue.NewSidekiq(r.client, enqueue.SidekiqOptions{Queue: "mail", ClassRetry: true}))
	id := r.add(p, enqueue.Job{Task: "A::B", Args: []any{42, `"`, json.RawMessage(`{"a": 1.50}`)}})
	require.Regexp(t, `^[0-9a-f]{24}$`, id)
	r.add(classRetry, enqueue.Job{Task: "T", ID: "a"})
	r.add(classRetry, enqueue.Job{Task: "T", ID: "a", Tries: 1})
	r.add(p, enqueue.Job{Task: "T", ID: "b", Tries: 3, Due: due})

	stored := strings.Join(append(r.waiting(), r.texts("ZRANGEBYSCORE", "schedule", "2051319845.678902", "2051319845.678902")...), "\n")
	require.Equal(t, `{"retry":true,"queue":"mail","class":"A::B","args":[42,"\"",{"a": 1.50}],"jid":"`+id+`","created_at":NOW,"enqueued_at":NOW}
{"queue":"mail","class":"T","args":[],"jid":"a","created_at":NOW,"enqueued_at":NOW}
{"retry":0,"queue":"mail","class":"T","args":[],"jid":"a","created_at":NOW,"enqueued_at":NOW}
{"retry":2,"queue":"mail","class":"T","args":[],"jid":"b","created_at":NOW}`, regexp.MustCompile(`\d{10}\.\d{6}`).ReplaceAllString(stored, "NOW"))
}

func TestSidekiqAndCeleryTakeTheFastForm(t *testing.T) {
	each(t, []framework{sidekiq, celery}, func(t *testing.T, r *rig) {
		r.add(r.producer(), enqueue.Job{Task: "t", Args: []any{strings.Repeat("x", 1024)}})
		require.Contains(t, r.server.Text("INFO", "commandstats"), "cmdstat_ltrim:")
	})
}

func TestSidekiqStopsBothKindsOfJobsAfterALoss(t *testing.T) {
	r := newRig(t, sidekiq)
	p := r.own(r.open(r.client, "mail", redis.ProducerOptions{StopOnFailure: true}))
	r.add(p, enqueue.Job{Task: "lost"})
	r.do("SET", r.texts("KEYS", "*:producer:*")[0], "0 0")
	r.add(p, enqueue.Job{Task: "proof"})
	<-p.Done()
	require.ErrorIs(t, second(p.Enqueue(bg, enqueue.Job{Task: "t", Due: due})), fdengine.ErrClosed)
	require.ErrorAs(t, p.Check(bg), new(*redis.LossError))
}

func TestSidekiqSchedulesEqualJobsTwice(t *testing.T) {
	r := newRig(t, sidekiq)
	p := r.producer()
	const callers, each = 4, 1000
	var all sync.WaitGroup
	for range callers {
		all.Go(func() {
			for range each {
				assert.NoError(t, p.EnqueueAsync(bg, enqueue.Job{Task: "t", ID: "a", Due: due}, func(_ string, err error) { assert.NoError(t, err) }))
			}
		})
	}
	all.Wait()
	require.NoError(t, second(p.Shutdown(bg)))
	require.Len(t, r.ids(), callers*each)
}

// A callback may wait for jobs of the other kind, whose callbacks then run after it, even if one of
// them panics.
func TestSidekiqCallbackMayWaitForTheOtherKind(t *testing.T) {
	r := newRig(t, sidekiq)
	p := r.own(r.open(r.client, "mail", redis.ProducerOptions{QueueBytes: 1}))
	var order []string
	require.NoError(t, p.EnqueueAsync(bg, enqueue.Job{Task: "t"}, func(string, error) {
		for _, id := range []string{"a", "b", "c"} {
			assert.NoError(t, p.EnqueueAsync(bg, enqueue.Job{Task: "t", ID: id, Due: due}, func(id string, _ error) {
				if order = append(order, id); id == "b" {
					panic("in a callback")
				}
			}))
		}
		assert.ErrorIs(t, second(r.client.Shutdown(bg)), fdengine.ErrReentrant)
		order = append(order, "first")
	}))
	require.Eventually(t, func() bool { return p.Stats().Panics == 1 }, time.Minute, time.Millisecond)
	require.NoError(t, second(p.Shutdown(bg)))
	require.Equal(t, []string{"first", "a", "b", "c"}, order)
}
