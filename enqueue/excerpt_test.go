package enqueue_test

import (
	"encoding/json"
	"errors"
	"slices"
	"sort"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/enqueue"
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/interpose"
	"github.com/fdengine/fullduplex/redis"
)

func TestRQDescribesTheCall(t *testing.T) {
	r := newRig(t, rq)
	p := r.producer()
	emoji := func(n int) string { return strings.Repeat("😀", n) }
	for want, job := range map[string]enqueue.Job{
		`f()`:                             {},
		`f(1, "a\"b", a=[2], é=null)`:     {Args: []any{1, `a"b`}, Kwargs: map[string]any{"é": nil, "a": []any{2}}},
		`f("` + emoji(73) + `")`:          {Args: []any{emoji(73)}},
		`f("` + emoji(74) + `..., 7)`:     {Args: []any{emoji(74), 7}},
		`f(a="` + emoji(74) + `..., b=7)`: {Kwargs: map[string]any{"a": emoji(500), "b": 7}},
		`f({"a": 1})`:                     {Args: []any{json.RawMessage("{\r\n\t\"a\": 1\r\n}")}},
	} {
		job.Task = "f"
		require.Equal(t, want, r.rqJob(r.add(p, job))["description"])
	}
}

func TestCeleryShowsTheArguments(t *testing.T) {
	r := newRig(t, celery)
	p := r.producer()
	r.add(p, enqueue.Job{Task: "t"})
	require.Equal(t, celeryHeaders{ArgsRepr: "[]", KwargsRepr: "{}"}, r.popCeleryHeaders())

	long := strings.Repeat("😀", 2000)
	r.add(p, enqueue.Job{Task: "t", Args: []any{long}, Kwargs: map[string]any{`"`: long}})
	require.Equal(t, celeryHeaders{ArgsRepr: `['` + long[:4*1017] + "...']", KwargsRepr: `{'"': '` + long[:4*1012] + "...'}"}, r.popCeleryHeaders())
}

// The argument excerpt never makes a job too large: the largest job that fits is sent without it.
func TestExcerptsYieldToMaxRequest(t *testing.T) {
	for name, add := range map[string]func(*enqueue.Producer, enqueue.Job) error{
		"Enqueue": func(p *enqueue.Producer, job enqueue.Job) error { return second(p.Enqueue(bg, job)) },
		"EnqueueAsync": func(p *enqueue.Producer, job enqueue.Job) error {
			result := make(chan error, 1)
			if err := p.EnqueueAsync(bg, job, func(_ string, err error) { result <- err }); err != nil {
				return err
			}
			return <-result
		},
	} {
		for _, f := range []framework{celery, rq} {
			t.Run(name+"/"+f.name, func(t *testing.T) {
				const limit = 16 << 10
				r := newRig(t, f)
				c := connect(t, redis.Options{Addr: r.server.Addr(), Engine: fdengine.Options{MaxRequest: limit}})
				p := r.own(f.open(c, "mail", redis.ProducerOptions{StopOnFailure: true}))
				job := func(size int) enqueue.Job {
					return enqueue.Job{Task: "t", ID: "a", Args: []any{strings.Repeat("x", size)}}
				}
				refused := sort.Search(limit, func(size int) bool {
					r.do("DEL", r.list, "rq:job:a")
					return errors.Is(add(p, job(size)), fdengine.ErrTooLarge)
				})
				r.do("DEL", r.list, "rq:job:a")
				require.NoError(t, add(p, job(refused-1)))
				if f.name == "rq" {
					require.Equal(t, "t", r.rqJob("a")["description"])
				} else {
					require.Zero(t, r.popCeleryHeaders())
				}
				require.Empty(t, r.do("LRANGE", r.list, "1", "-1"), "the job is stored once")
			})
		}
	}
}

// Here the reply is too large, and not the job, which has been stored.
func TestAJobThatWasSentIsNotSentAgainWithoutItsExcerpt(t *testing.T) {
	r := newRig(t, rq)
	var replaced atomic.Bool
	addr := interpose.Start(t, r.server.Addr(), func(req interpose.Request) string {
		reply := req.Run()
		hasJob := slices.ContainsFunc(req.Words, func(word string) bool { return strings.Contains(word, "the_task") })
		if hasJob && !replaced.Swap(true) {
			return "$100000\r\n" + strings.Repeat("x", 100000) + "\r\n"
		}
		return reply
	})
	c := connect(t, redis.Options{Addr: addr, Engine: fdengine.Options{MaxReply: 64 << 10}})

	_, err := r.own(r.open(c, "mail", redis.ProducerOptions{})).Enqueue(bg, enqueue.Job{Task: "the_task", Args: []any{1}})
	require.Equal(t, 1, r.server.Int("LLEN", r.list))
	require.ErrorIs(t, err, fdengine.ErrTooLarge)
}
