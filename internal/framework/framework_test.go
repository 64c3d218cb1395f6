package framework_test

import (
	"context"
	"encoding/json"
	"fmt"
	"net/url"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"

	"github.com/fdengine/fullduplex/internal/framework"
	"github.com/fdengine/fullduplex/internal/framework/producer"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
	"github.com/fdengine/fullduplex/redis"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// variants has parameters that change a framework's keys or encoding.
var variants = map[*framework.Framework][]string{
	framework.Sidekiq: {"activejob=true", "class_retry=true"},
	framework.Celery:  {"key_prefix=app:", "priority=9", "priority=4&priority_sep=:"},
	framework.BullMQ:  {"prefix=app", "priority=1", "priority=2097151"},
	framework.RQ:      {"json=true", "prefix=app"},
	framework.Stream:  {"queue=acme"},
}

// parse returns the queue "mail" with the parameters in query, and their canonical form.
func parse(t *testing.T, f *framework.Framework, query string) (_ *framework.Queue, canonical string, _ error) {
	values, err := url.ParseQuery(query)
	require.NoError(t, err)
	p := framework.NewParams(func(name string) (string, bool, error) {
		defer values.Del(name)
		return values.Get(name), values.Has(name), nil
	})
	q, err := f.Parse("mail", p)
	require.Empty(t, values, "parameters that were not read")
	if p.Err() != nil {
		err = p.Err()
	}
	return q, p.Query(), err
}

// Whatever a queue stores, its counts and its read-back find, and nothing that was there before.
func TestStoredJobsAreCountedAndReadBack(t *testing.T) {
	server := testserver.StartRedis(t, testserver.RedisOptions{})
	ctx := context.Background()
	c, err := redis.Open(ctx, redis.Options{Addr: server.Addr()})
	require.NoError(t, err)
	defer func() { _ = c.Close(); <-c.Done() }()
	sum := func(counts []framework.Count) (n int) {
		for _, count := range counts {
			n += server.Int(count...)
		}
		return n
	}
	for _, f := range framework.All {
		for _, query := range append(variants[f], "") {
			t.Run(f.Key+"?"+query, func(t *testing.T) {
				server.Text("FLUSHALL")
				q, _, err := parse(t, f, query)
				require.NoError(t, err)
				p, err := producer.New(c, q, redis.ProducerOptions{}, nil)
				require.NoError(t, err)
				defer func() { _ = p.Close(); <-p.Done() }()
				add := func(n int, due time.Time) string {
					job := jobFor(q, n)
					job.Due = due
					_, err := p.Enqueue(ctx, &job)
					require.NoError(t, err)
					require.Contains(t, q.Describe(&job), fmt.Sprintf(`{"n": %d}`, n))
					return string(q.Fingerprint(&job))
				}
				const earlier, later = 3, 40
				for n := range earlier {
					add(-1-n, time.Time{})
				}
				require.Equal(t, earlier, sum(q.Position()))
				mark := fmt.Sprint(earlier)
				if f == framework.Stream {
					last, err := c.XRevRangeN(ctx, q.Key, "+", "-", 1)
					require.NoError(t, err)
					mark = last[0].ID
				}
				var want, got []string
				for n := range later {
					want = append(want, add(n, time.Time{}))
				}
				require.Equal(t, earlier+later, sum(q.Backlog()))
				want = append(want, add(later, time.Now().Add(time.Hour)))
				require.NoError(t, q.ReadBack(ctx, c, mark, func(fingerprint []byte) { got = append(got, string(fingerprint)) }))
				require.Equal(t, want, got)
			})
		}
	}
}

// jobFor returns a job with each kind of argument that q takes.
func jobFor(q *framework.Queue, n int) framework.Job {
	job, value := framework.Job{Task: "deliver"}, json.RawMessage(fmt.Sprintf(`{"n": %d}`, n))
	if q.Features.Payload {
		job.Payload = value
	}
	if q.Features.Args {
		job.Args = []any{value, json.RawMessage(`"é"`)}
	}
	if q.Features.Kwargs {
		job.Kwargs = map[string]any{"named": value}
	}
	return job
}

func TestEqualOptionsHaveOneCanonicalForm(t *testing.T) {
	for _, same := range [][]string{
		{"", "priority=0", "job_options={}", `job_options={"backoff":null,"attempts":0}`, "bullmq_version=6"},
		{"tries=3&priority=5", `job_options={"priority":5, "attempts":3.0}`},
		{`job_options={"backoff":1e3}`, `job_options={"backoff":{"delay":1000,"type":"fixed"}}`},
	} {
		_, want, _ := parse(t, framework.BullMQ, same[0])
		for _, query := range same {
			_, got, err := parse(t, framework.BullMQ, query)
			require.NoError(t, err)
			require.Equal(t, want, got, query)
		}
	}
}

func TestBullMQJobOptionsAreStoredOrRefusedByName(t *testing.T) {
	for options, want := range map[string]string{
		`{"attempts":3,"priority":2}`: `{"attempts":3,"priority":2}`,
		`{"backoff":0}`:               `{"attempts":0,"backoff":{"type":"fixed","delay":0}}`,
		`{"backoff":{"type":"own"}}`:  `{"attempts":0,"backoff":{"type":"own"}}`,
		`{"backoff":{"jitter":0.5,"delay":1000,"type":"exponential"}}`: `{"attempts":0,"backoff":{"type":"exponential","delay":1000,"jitter":0.5}}`,
		`{"removeOnComplete":false,"removeOnFail":0}`:                  `{"attempts":0,"removeOnComplete":false,"removeOnFail":0}`,
		`{"removeOnFail":{"limit":5,"count":0,"age":60}}`:              `{"attempts":0,"removeOnFail":{"age":60,"count":0,"limit":5}}`,
	} {
		q, _, err := parse(t, framework.BullMQ, "job_options="+url.QueryEscape(options))
		require.NoError(t, err)
		m, err := q.Encode(&framework.Job{Task: "t"})
		require.NoError(t, err)
		require.Equal(t, want, string(m.Body))
	}
	for query, want := range map[string]string{
		`job_options={attempts:3}`:                                       "is not JSON",
		`job_options=[]`:                                                 "must be a JSON object",
		`job_options={"lifo":true}`:                                      `"lifo" is not supported`,
		`job_options={"Attempts":1}`:                                     `"Attempts" is not supported`,
		`job_options={"attempts":1,"attempts":2}`:                        "attempts is given twice",
		`job_options={"attempts":"3"}`:                                   "attempts: want a whole number",
		`job_options={"priority":1.5}`:                                   "priority: want a whole number",
		`job_options={"priority":2097152}`:                               "from 0 to 2097151",
		`job_options={"backoff":{"delay":1}}`:                            "backoff: needs a type",
		`job_options={"backoff":{"type":"fixed","wait":1}}`:              `backoff: "wait" is not supported`,
		`job_options={"backoff":{"type":"fixed","jitter":2}}`:            "backoff: jitter: want a number from 0 to 1",
		`job_options={"removeOnFail":"true"}`:                            "removeOnFail: want true, false",
		`job_options={"removeOnFail":{"age":-1}}`:                        "removeOnFail: age: want a number",
		`job_options={"attempts":1}&tries=2`:                             "tries and attempts in job_options are both given",
		`job_options={"priority":1}&priority=0`:                          "priority and priority in job_options",
		`job_options={"removeOnComplete":true}&remove_on_complete=false`: "remove_on_complete and removeOnComplete",
		`job_timeout=1m`:                                                 "BullMQ has no such setting",
		`bullmq_version=4`:                                               "want 5 to 6",
	} {
		_, _, err := parse(t, framework.BullMQ, query)
		require.ErrorContains(t, err, want, query)
	}
}

func TestOnlyAPlainObjectGetsIndifferentAccess(t *testing.T) {
	const marker = `"_aj_hash_with_indifferent_access":true}`
	for object, want := range map[string]string{
		`{ }`:                             `{` + marker,
		`{"a":"_aj_globalid"} `:           `{"a":"_aj_globalid",` + marker,
		`{"a":{"_aj_globalid":"g"}}`:      `{"a":{"_aj_globalid":"g"},` + marker,
		`{"_aj_globalid":"g","b":1}`:      `{"_aj_globalid":"g","b":1,` + marker,
		`{"\u005faj_globalid":"g"}`:       `{"\u005faj_globalid":"g"}`,
		`{"a":1,"_aj_symbol_keys":["a"]}`: `{"a":1,"_aj_symbol_keys":["a"]}`,
	} {
		got, err := framework.AppendMarked(nil, []byte(object), false)
		require.NoError(t, err)
		require.Equal(t, want, string(got))
	}
	_, err := framework.AppendMarked(nil, []byte(`{"a":"1","_aj_globalid":"g"}`), true)
	require.ErrorContains(t, err, `"_aj_globalid"`)
}

// The calls of a framework's script share the tables KEYS and ARGV, so a shorter call would see the end of
// the one before it.
func TestCallsOfAScriptHaveOneShape(t *testing.T) {
	for _, f := range framework.All {
		for _, query := range append(variants[f], "", "remember=1h") {
			q, _, err := parse(t, f, query)
			require.NoError(t, err)
			sibling, err := q.Sibling("other")
			require.NoError(t, err)
			shapes := map[[2]int]bool{}
			for _, change := range []func(*framework.Job){
				func(*framework.Job) {},
				func(j *framework.Job) { j.ID = "given" },
				func(j *framework.Job) {
					if f.Tries {
						j.Tries = 3
					}
				},
				func(j *framework.Job) { j.Due = time.Now().Add(time.Hour) },
			} {
				for _, q := range []*framework.Queue{q, sibling} {
					job := jobFor(q, 1)
					change(&job)
					m, err := q.Encode(&job)
					require.NoError(t, err)
					if f == framework.Stream { // its calls state their length
						require.Equal(t, fmt.Sprint(len(m.Words)), m.Words[1])
						shapes[[2]int{len(m.Keys)}] = true
					} else if len(m.Keys) > 0 {
						shapes[[2]int{len(m.Keys), len(m.Words)}] = true
					}
					m.Release()
				}
			}
			require.Len(t, shapes, 1, "%s?%s", f.Key, query)
		}
	}
}

// A resumed run may add these parameters, so they are no part of the canonical form.
func TestRememberAndVisibilityTimeoutAreNotCanonical(t *testing.T) {
	q, canonical, err := parse(t, framework.Celery, "remember=1h&visibility_timeout=1s")
	require.NoError(t, err)
	require.Equal(t, time.Hour, q.Remember)
	require.Empty(t, canonical)
}

func TestASiblingHasTheTriesAndTimeoutOfItsQueue(t *testing.T) {
	q, _, err := parse(t, framework.Asynq, "tries=3&job_timeout=1m")
	require.NoError(t, err)
	sibling, err := q.Sibling("other")
	require.NoError(t, err)

	m, err := sibling.Encode(&framework.Job{Task: "t"})
	require.NoError(t, err)
	require.Equal(t, 3, m.Tries)
	require.Equal(t, time.Minute, m.Timeout)
}

// On a cluster, a script may touch only one slot.
func TestAMarkerIsInTheSlotOfItsQueue(t *testing.T) {
	for f, want := range map[*framework.Framework]string{
		framework.Sidekiq: "queue:mail:sent:{queue:mail}:a", framework.Asynq: "asynq:{mail}:pending:sent:a",
	} {
		q, _, err := parse(t, f, "remember=1h")
		require.NoError(t, err)
		require.Equal(t, want, q.Marker("a"))
	}
}

// jobsub keeps the order of the jobs by sending immediate ones in the lane of the due ones.
func TestOnlySidekiqHasTwoLanes(t *testing.T) {
	for _, f := range framework.All {
		q, _, err := parse(t, f, "")
		require.NoError(t, err)
		require.Equal(t, f == framework.Sidekiq, q.HasTwoLanes(), f.Key)
		if !q.HasTwoLanes() {
			continue
		}

		for form, scripted := range map[framework.Form]bool{framework.Full: false, framework.Scripted: true} {
			m, err := q.EncodeAs(&framework.Job{Task: "t"}, form, 1<<20)
			require.NoError(t, err)
			require.Equal(t, scripted, len(m.Keys) > 0)
		}
	}
}

// Waiting counts each list that the workers can have. Backlog does so only if the URL names priorities.
func TestCeleryCountsThePossibleSteps(t *testing.T) {
	for query, lists := range map[string]int{"": 1, "priority=3": 4, "priority_sep=:": 10} {
		q, _, err := parse(t, framework.Celery, query)
		require.NoError(t, err)
		require.Len(t, q.Backlog(), lists, query)
		require.Len(t, q.Waiting(), max(lists, 4), query)
	}
}

// jobsub finds such integers itself, and lets its user allow them.
func TestAQueueFromAURLTakesLargeIntegers(t *testing.T) {
	q, _, err := parse(t, framework.BullMQ, "")
	require.NoError(t, err)
	require.NoError(t, q.Check(&framework.Job{Task: "t", Payload: []byte(`{"id":9007199254740993}`)}))
}
