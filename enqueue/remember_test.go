package enqueue_test

import (
	"context"
	"errors"
	"math"
	"os"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/enqueue"
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/services"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
	"github.com/fdengine/fullduplex/redis"
)

func (r *rig) remembering(o redis.ProducerOptions) *enqueue.Producer {
	return r.own(r.make(r.client, "mail", time.Hour, o))
}

func (r *rig) markers() []string { return r.texts("KEYS", "*:sent:*") }

// finishJobs removes what workers remove when they have run all jobs.
func (r *rig) finishJobs() {
	for _, key := range r.keys() {
		if !strings.Contains(key, ":sent:") {
			r.do("DEL", key)
		}
	}
}

func TestARememberedIDOutlastsItsJob(t *testing.T) {
	each(t, frameworks, func(t *testing.T, r *rig) {
		r.do(strings.Fields("ACL SETUSER app -@all +eval +get +set +pexpire +" + strings.ReplaceAll(r.rights, " ", " +"))...)
		jobs := []enqueue.Job{{Task: "t", ID: "now"}, {Task: "t", ID: "later", Due: due}}
		first := r.remembering(redis.ProducerOptions{})
		for _, job := range jobs {
			r.add(first, job)
		}
		require.Equal(t, []string{"now", "later"}, r.ids())
		r.finishJobs()

		second := r.remembering(redis.ProducerOptions{})
		for _, job := range jobs {
			id, err := second.Enqueue(bg, job)
			require.ErrorIs(t, err, enqueue.ErrExists)
			require.Equal(t, job.ID, id)
		}
		require.Empty(t, r.ids())

		require.Len(t, r.markers(), 2)
		for _, key := range r.markers() {
			require.True(t, strings.HasPrefix(key, strings.Replace(r.list, "prioritized", "wait", 1)), key)
			require.InDelta(t, 3600, r.server.Int("TTL", key), 600)
			r.do("PEXPIRE", key, "0")
		}
		r.add(second, jobs[0])
		require.Equal(t, []string{"now"}, r.ids())
	})
}

func TestOnlyAStatedIDIsRememberedAndOnlyInItsQueue(t *testing.T) {
	each(t, frameworks, func(t *testing.T, r *rig) {
		p := r.remembering(redis.ProducerOptions{})
		ids := []string{r.add(p, enqueue.Job{Task: "t"}), r.add(p, enqueue.Job{Task: "t", ID: "a"}), r.add(p, enqueue.Job{Task: "t"})}
		require.Equal(t, ids, r.ids())
		require.Len(t, r.markers(), 1)

		for range 2 {
			r.add(p, enqueue.Job{Task: "t", Queue: "sms"})
		}
		require.Len(t, r.of("sms").ids(), 2)

		r.finishJobs()
		other := enqueue.Job{Task: "t", ID: "a", Queue: "sms"}
		r.add(p, other)
		r.finishJobs()
		require.ErrorIs(t, second(p.Enqueue(bg, other)), enqueue.ErrExists)
		require.ErrorIs(t, second(r.own(r.make(r.client, "sms", time.Hour, redis.ProducerOptions{})).Enqueue(bg, other)), enqueue.ErrExists)
	})
}

func TestRepeatsAreCountedApart(t *testing.T) {
	each(t, frameworks, func(t *testing.T, r *rig) {
		p := r.remembering(redis.ProducerOptions{})
		var all sync.WaitGroup
		for range 10 {
			all.Go(func() {
				for i := range 20 {
					if _, err := p.Enqueue(bg, enqueue.Job{Task: "t", ID: "id" + strconv.Itoa(i)}); !errors.Is(err, enqueue.ErrExists) {
						assert.NoError(t, err)
					}
				}
			})
		}
		all.Wait()

		require.Len(t, r.ids(), 20)
		for _, n := range []redis.ProducerStats{p.Stats(), r.client.Stats().Producers} {
			require.Equal(t, [3]uint64{20, 180, 0}, [3]uint64{n.Added, n.Repeats, n.Failed})
		}
	})
}

func TestAJobThatIsNotStoredLeavesNoMarker(t *testing.T) {
	each(t, frameworks, func(t *testing.T, r *rig) {
		p, job := r.remembering(redis.ProducerOptions{}), enqueue.Job{Task: "t", ID: "a"}
		fails := func(want string) {
			t.Helper()
			require.ErrorContains(t, second(p.Enqueue(bg, job)), want)
			require.Empty(t, r.markers())
		}

		r.do("SET", r.list, "a string")
		fails("WRONGTYPE")
		r.do("DEL", r.list)

		r.do("ACL", "SETUSER", "app", "-lpush", "-rpush", "-zadd")
		fails("command")
		r.do("ACL", "SETUSER", "app", "+@all")

		r.do("CONFIG", "SET", "maxmemory", "1")
		fails("OOM")
		r.do("CONFIG", "SET", "maxmemory", "0")

		if r.hashPrefix != "" {
			r.add(r.producer(), job)
			fails("exists")
			r.finishJobs()
		}
		r.add(p, job)
		require.Equal(t, []string{"a"}, r.ids())
	})
}

func TestTheRepeatOfAFailedJobIsNotKnownOnKvrocks(t *testing.T) {
	if os.Getenv("FULLDUPLEX_KVROCKS") == "" {
		t.Skip("FULLDUPLEX_KVROCKS is not set")
	}
	t.Parallel()
	server := services.Kvrocks(t)
	server.Ask("SET", sidekiq.list, "a string")
	r := &rig{t: t}
	p := r.own(sidekiq.make(connect(t, redis.Options{Addr: server.Addr}), "mail", time.Hour, redis.ProducerOptions{}))

	errs := make(chan error, 200)
	for range cap(errs) {
		require.NoError(t, p.EnqueueAsync(bg, enqueue.Job{Task: "t", ID: "a"}, func(_ string, err error) { errs <- err }))
	}
	for range cap(errs) {
		require.ErrorContains(t, <-errs, "WRONGTYPE")
	}
}

func TestARememberedBatchKeepsTheOrderOfEachQueue(t *testing.T) {
	each(t, frameworks, func(t *testing.T, r *rig) {
		p, queues := r.remembering(redis.ProducerOptions{Lanes: 1}), []string{"mail", "sms", "broken"}
		for _, queue := range queues {
			r.add(p, enqueue.Job{Task: "t", Queue: queue})
			r.do("DEL", r.of(queue).list)
		}
		r.do("SET", r.of("broken").list, "a string")
		r.do("CONFIG", "RESETSTAT")

		r.do("CLIENT", "PAUSE", "600000", "WRITE") // so that the jobs share batches
		var done sync.WaitGroup
		want := map[string][]string{}
		for i := range 90 {
			job, repeat := enqueue.Job{Task: "t", Queue: queues[i%3], ID: "id" + strconv.Itoa(i%60)}, i >= 60
			if !repeat {
				want[job.Queue] = append(want[job.Queue], job.ID)
			}
			done.Add(1)
			require.NoError(t, p.EnqueueAsync(bg, job, func(_ string, err error) {
				defer done.Done()
				switch {
				case job.Queue == "broken":
					assert.ErrorContains(t, err, "WRONGTYPE")
				case repeat:
					assert.ErrorIs(t, err, enqueue.ErrExists)
				default:
					assert.NoError(t, err)
				}
			}))
		}
		r.do("CLIENT", "UNPAUSE")
		done.Wait()

		require.Equal(t, want["mail"], r.ids())
		require.Equal(t, want["sms"], r.of("sms").ids())
		require.Len(t, r.markers(), 40)
		if !r.ranked { // 30 of the pushes fail, and two batches have at most two for each other queue
			require.Regexp(t, `cmdstat_[lr]push:calls=3[4-8],`, r.do("INFO", "commandstats"))
		}
	})
}

// The first job of a list is pushed at once and the others together, so the smallest groups are the edge cases.
func TestARememberedBatchStoresQueuesWithFewJobs(t *testing.T) {
	each(t, frameworks, func(t *testing.T, r *rig) {
		p := r.remembering(redis.ProducerOptions{Lanes: 1})
		want := map[string][]string{"one": {"a"}, "two": {"b", "c"}, "three": {"d", "e", "f"}, "pair": {"g", "h"}}
		for queue := range want { // a queue's first job waits for its registration
			r.add(p, enqueue.Job{Task: "t", Queue: queue})
			r.do("DEL", r.of(queue).list)
		}

		r.do("CLIENT", "PAUSE", "600000", "WRITE") // so that there are at most two batches, which split at most one pair
		for queue, ids := range want {
			for _, id := range ids {
				job := enqueue.Job{Task: "t", Queue: queue, ID: id}
				require.NoError(t, p.EnqueueAsync(bg, job, func(_ string, err error) { assert.NoError(t, err) }))
			}
		}
		r.do("CLIENT", "UNPAUSE")
		require.NoError(t, second(p.Shutdown(bg)))

		for queue, ids := range want {
			require.Equal(t, ids, r.of(queue).ids(), queue)
		}
	})
}

func TestEachMarkerOfABatchExpiresWhetherOrNotTheUserMayCopy(t *testing.T) {
	each(t, frameworks, func(t *testing.T, r *rig) {
		p := r.remembering(redis.ProducerOptions{Lanes: 1})
		r.add(p, enqueue.Job{Task: "t", Queue: "broken"})
		r.do("SET", r.of("broken").list, "a string")

		for round, right := range []string{"+copy", "-copy"} {
			r.do("ACL", "SETUSER", "app", right)
			r.do("CONFIG", "RESETSTAT")
			r.do("CLIENT", "PAUSE", "600000", "WRITE") // so that the jobs share batches
			errs := make(chan error, 20)
			for i := range 20 {
				job := enqueue.Job{Task: "t", ID: "id" + strconv.Itoa(round) + "-" + strconv.Itoa(i), Queue: []string{"broken", "mail"}[i%2]}
				require.NoError(t, p.EnqueueAsync(bg, job, func(_ string, err error) { errs <- err }))
			}
			r.do("CLIENT", "UNPAUSE")
			for i := range 20 {
				require.Equal(t, i%2 == 0, <-errs != nil, i)
			}

			require.Equal(t, r.scriptsMayAskTheACL() && right == "+copy", strings.Contains(r.do("INFO", "commandstats").(string), "cmdstat_copy:"))
		}

		require.Len(t, r.ids(), 20)
		require.Len(t, r.markers(), 20)
		for _, key := range r.markers() {
			require.InDelta(t, 3600, r.server.Int("TTL", key), 600)
		}
		require.Empty(t, r.do("ACL", "LOG"))
	})
}

// enqueueTogether holds up the server while it enqueues jobs, so that they share batches, and returns their errors.
func (r *rig) enqueueTogether(p *enqueue.Producer, jobs []enqueue.Job) (errs []error) {
	results := make(chan error, len(jobs))
	r.do("CLIENT", "PAUSE", "600000", "WRITE")
	for _, job := range jobs {
		require.NoError(r.t, p.EnqueueAsync(bg, job, func(_ string, err error) { results <- err }))
	}
	r.do("CLIENT", "UNPAUSE")
	for range jobs {
		errs = append(errs, <-results)
	}
	return errs
}

// commandStat returns a field of a command's line in INFO commandstats, or 0 if it has none.
func (r *rig) commandStat(command, field string) int {
	match := regexp.MustCompile(`cmdstat_` + command + `:.*\b` + field + `=(\d+)`).FindStringSubmatch(r.do("INFO", "commandstats").(string))
	if match == nil {
		return 0
	}
	n, err := strconv.Atoi(match[1])
	require.NoError(r.t, err)
	return n
}

func (r *rig) scriptsMayAskTheACL() bool {
	return r.do("EVAL", "return pcall(function() return assert(redis.acl_check_cmd) end) and 1 or 0", "0") == int64(1)
}

func TestARepeatInsideABatchCausesNoErrorOnTheServer(t *testing.T) {
	r := newRig(t, sidekiq)
	var jobs []enqueue.Job
	for i := range 40 {
		jobs = append(jobs, enqueue.Job{Task: "t", ID: "id" + strconv.Itoa(i/4)})
	}

	for i, err := range r.enqueueTogether(r.remembering(redis.ProducerOptions{Lanes: 1}), jobs) {
		require.Equal(t, i%4 != 0, errors.Is(err, enqueue.ErrExists), i)
	}
	require.Len(t, r.ids(), 10)
	require.Zero(t, r.commandStat("copy", "failed_calls"))
}

func TestABatchCopiesItsMarkersUntilTheACLRefusesOne(t *testing.T) {
	r := newRig(t, sidekiq)
	if !r.scriptsMayAskTheACL() {
		t.Skip("the server has no redis.acl_check_cmd")
	}
	r.do("ACL", "SETUSER", "app", "-copy", "(+copy ~queue:mail*)")
	p := r.remembering(redis.ProducerOptions{Lanes: 1})
	load := func(queues ...string) {
		var jobs []enqueue.Job
		for i := range 60 {
			jobs = append(jobs, enqueue.Job{Task: "t", ID: strconv.Itoa(len(queues)) + "-" + strconv.Itoa(i), Queue: queues[i%len(queues)]})
		}
		require.NoError(t, errors.Join(r.enqueueTogether(p, jobs)...))
	}

	load("mail")
	require.Less(t, r.commandStat("set", "calls"), 60)

	before := p.Stats().Batches
	load("mail", "mail", "sms")
	require.LessOrEqual(t, r.commandStat("copy", "rejected_calls"), int(p.Stats().Batches-before))
	require.Len(t, r.markers(), 120)
}

func TestARepeatSucceedsOnlyOnceItsJobIsConfirmed(t *testing.T) {
	t.Parallel()
	primary, replica := testserver.StartReplicated(t)
	c := connect(t, redis.Options{Addr: primary.Addr()})
	job := enqueue.Job{Task: "t", ID: "a"}
	unconfirmed, err := sidekiq.make(c, "mail", time.Hour, redis.ProducerOptions{})
	require.NoError(t, err)
	confirmed, err := sidekiq.make(c, "mail", time.Hour, redis.ProducerOptions{Replicas: 1, Lanes: 1})
	require.NoError(t, err)
	require.NoError(t, second(confirmed.Enqueue(bg, enqueue.Job{Task: "opens the lane"})))

	replica.Stop()
	require.NoError(t, second(unconfirmed.Enqueue(bg, job)))
	ctx, cancel := context.WithTimeout(bg, 200*time.Millisecond)
	defer cancel()
	require.ErrorIs(t, second(confirmed.Enqueue(ctx, job)), context.DeadlineExceeded)

	replica.Cont()
	require.ErrorIs(t, second(confirmed.Enqueue(bg, job)), enqueue.ErrExists)
	require.Equal(t, 2, replica.Int("LLEN", sidekiq.list))
}

// A volatile- policy takes exactly the keys with a TTL.
func TestRememberRefusesAServerThatEvictsMarkers(t *testing.T) {
	r := newRig(t, celery)
	r.do("CONFIG", "SET", "maxmemory", "1gb")
	r.do("CONFIG", "SET", "maxmemory-policy", "volatile-lru")
	job := enqueue.Job{Task: "t", ID: "a"}

	_, err := r.remembering(redis.ProducerOptions{}).Enqueue(bg, job)
	require.ErrorIs(t, err, fdengine.ErrNotSent)
	require.ErrorContains(t, err, "AllowEviction")
	r.add(r.remembering(redis.ProducerOptions{AllowEviction: true}), job)
	require.Equal(t, []string{"a"}, r.ids())
}

func TestRememberNeedsAUnit(t *testing.T) {
	r := newRig(t, rq)
	for _, d := range []time.Duration{-time.Hour, 86400, math.MaxInt64} {
		requireFieldError(t, "Remember", second(r.make(r.client, "mail", d, redis.ProducerOptions{})))
	}
	r.own(r.make(r.client, "mail", time.Millisecond, redis.ProducerOptions{}))
}

func TestCeleryRemembersAnIDAtEveryPriority(t *testing.T) {
	r := newRig(t, celery)
	at := func(priority int) *enqueue.Producer {
		return r.own(enqueue.NewCelery(r.client, enqueue.CeleryOptions{Queue: "mail", Priority: priority, Remember: time.Hour}))
	}
	job := enqueue.Job{Task: "t", ID: "a"}
	r.add(at(3), job)
	require.ErrorIs(t, second(at(0).Enqueue(bg, job)), enqueue.ErrExists)
}
