package enqueue_test

import (
	"encoding/json"
	"errors"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/enqueue"
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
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

func TestActiveJobIsWrapped(t *testing.T) {
	r := newRig(t, sidekiq)
	p := r.own(enqueue.NewSidekiq(r.client, enqueue.SidekiqOptions{Queue: "mail", ActiveJob: true}))
	r.add(p, enqueue.Job{Task: "A::Job", ID: "a", Args: []any{1}, Kwargs: map[string]any{"to": "é", "cc": nil}})
	varying := regexp.MustCompile(`\d{10}\.\d{6}|[0-9a-f-]{36}|\d{4}-[-0-9T:.]+Z`)
	require.Equal(t, `{"retry":true,"queue":"mail","class":"ActiveJob::QueueAdapters::SidekiqAdapter::JobWrapper","wrapped":"A::Job",`+
		`"args":[{"job_class":"A::Job","job_id":"?","provider_job_id":null,"queue_name":"mail","priority":null,`+
		`"arguments":[1,{"cc":null,"to":"é","_aj_ruby2_keywords":["cc","to"]}],"executions":0,"exception_executions":{},"enqueued_at":"?"}],`+
		`"jid":"a","created_at":?,"enqueued_at":?}`, varying.ReplaceAllString(r.waiting()[0], "?"))

	nested := func(levels int) json.RawMessage {
		return json.RawMessage(strings.Repeat("[", levels) + strings.Repeat("]", levels))
	}
	r.add(p, enqueue.Job{Task: "T", Args: []any{nested(96)}, Kwargs: map[string]any{"a": nested(95)}})
	for _, value := range []json.RawMessage{nested(97), json.RawMessage("1e999")} {
		requireFieldError(t, "Args", second(p.Enqueue(bg, enqueue.Job{Task: "T", Args: []any{value}})))
	}
	for _, kwargs := range []map[string]any{{"a": nested(96)}, {"_aj_globalid": "x"}} {
		requireFieldError(t, "Kwargs", second(p.Enqueue(bg, enqueue.Job{Task: "T", Kwargs: kwargs})))
	}
	infinite := map[string]any{"a": json.Number("1e309")}
	require.ErrorContains(t, second(p.Enqueue(bg, enqueue.Job{Task: "T", Kwargs: infinite})), "beyond the range of a double")
	requireFieldError(t, "ClassRetry", second(enqueue.NewSidekiq(r.client, enqueue.SidekiqOptions{ActiveJob: true, ClassRetry: true})))
}

// Sidekiq's scheduler parses a due job and writes it again. It fills in a missing "retry".
func TestSidekiqDueJobSurvivesTheScheduler(t *testing.T) {
	r := newRig(t, sidekiq)
	p := r.own(enqueue.NewSidekiq(r.client, enqueue.SidekiqOptions{Queue: "mail", ClassRetry: true}))
	job := func(value string) enqueue.Job {
		return enqueue.Job{Task: "T", Args: []any{json.RawMessage(value)}, Due: due}
	}
	digits := strings.Repeat("9", 400)
	for _, value := range []string{"1e309", `{"a":["\\",-1.8E+308]}`, digits + ".0", "1" + strings.Repeat("0", 30000) + "e-30000"} {
		requireFieldError(t, "Args", second(p.Enqueue(bg, job(value))))

		immediate := job(value) // a retry writes it again too
		immediate.Due = time.Time{}
		requireFieldError(t, "Args", second(p.Enqueue(bg, immediate)))
	}
	for _, value := range []string{"1.7976931348623157e308", "1e-999", "0e999", `"\"1e999"`, `{"1e999":true}`, digits} {
		r.add(p, job(value))
	}
	for _, stored := range r.texts("ZRANGE", "schedule", "0", "-1") {
		require.Contains(t, stored, `{"retry":null,`)
	}
}

func TestSidekiqAndCeleryTakeTheFastForm(t *testing.T) {
	testserver.NeedVersion(t, 7, 0) // before that, a script cannot ask the ACL, so all jobs take the script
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

	// The stop must not depend on a call of Done.
	require.Eventually(t, func() bool {
		return errors.Is(second(p.Enqueue(bg, enqueue.Job{Task: "t", Due: due})), fdengine.ErrClosed)
	}, 30*time.Second, 10*time.Millisecond)
	<-p.Done()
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
				order = append(order, id)
				if id == "b" {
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

func TestSidekiqShutdownSumsTheLossesOfBothLanes(t *testing.T) {
	r := newRig(t, sidekiq)
	p := r.producer()
	for _, at := range []time.Time{{}, {}, due} {
		r.add(p, enqueue.Job{Task: "t", Due: at})
	}
	r.do("FLUSHALL")
	_, err := p.Shutdown(bg)
	require.Equal(t, &redis.LossError{Jobs: 3}, err)
}
