package enqueue_test

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/enqueue"
	"github.com/fdengine/fullduplex/redis"
)

var (
	firstStatesSeed = flag.Uint64("states.first", 1, "the first seed of TestStatesAgreeWithAModel")
	statesSeeds     = flag.Uint64("states.seeds", 3, "its number of seeds")
)

// modelJob is what a queue must say about a job.
type modelJob struct {
	State       redis.JobState
	Tries       int
	Task, Error string
}

// modelRun is a handler that waits for its result.
type modelRun struct {
	id         string
	deliveries int
	result     chan error
}

// stateModel is one queue with two workers. The test ends each run, so only the choice among the waiting jobs is theirs.
type stateModel struct {
	*setRig
	rng   *rand.Rand
	queue redis.Queue

	jobs    map[string]*modelJob
	done    map[string]modelJob
	running map[string]modelRun
	began   chan modelRun
	paused  bool
	limit   int
}

const modelTries, modelIDs = 3, 12

func TestStatesAgreeWithAModel(t *testing.T) {
	for seed := *firstStatesSeed; seed < *firstStatesSeed+*statesSeeds; seed++ {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			m := &stateModel{
				setRig: newSetRig(t), rng: rand.New(rand.NewPCG(seed, 0)), began: make(chan modelRun, 100), limit: 2,
				jobs: map[string]*modelJob{}, done: map[string]modelJob{}, running: map[string]modelRun{},
			}
			m.queue = m.worker.Queue("a")
			require.NoError(t, m.worker.SetLimits(t.Context(), redis.Limits{Running: m.limit}))
			m.worker.Tries, m.worker.Parallel = modelTries, 32
			m.worker.Keep, m.worker.TTR = time.Hour, time.Hour
			for range 2 {
				m.run(m.handle)
			}

			for range 150 {
				t.Log(m.act())
				m.settle()
			}
			m.end()
		})
	}
}

func (m *stateModel) handle(ctx context.Context, j *redis.Job) error {
	run := modelRun{j.ID, j.Deliveries, make(chan error, 1)}
	m.began <- run
	select {
	case err := <-run.result:
		return err
	case <-ctx.Done():
		return ctx.Err()
	}
}

func pick[T any](rng *rand.Rand, choices ...T) T { return choices[rng.IntN(len(choices))] }

func (m *stateModel) inState(state redis.JobState) (ids []string) {
	for id, job := range m.jobs {
		if job.State == state {
			ids = append(ids, id)
		}
	}
	slices.Sort(ids)
	return ids
}

// act makes a random call, and changes the model likewise. It returns what it has done.
func (m *stateModel) act() string {
	ctx, id := m.Context(), fmt.Sprint("job", m.rng.IntN(modelIDs))
	job := m.jobs[id]
	switch n := m.rng.IntN(20); {
	case n < 5:
		return m.addJob(id)
	case n < 11 && len(m.running) > 0:
		return m.endRun(pick(m.rng, m.inState(redis.Running)...))
	case n < 12:
		there := job != nil && job.State != redis.Dead
		require.Equal(m, there, m.cancel("a", id))
		if there {
			m.remove(id)
		}
		return "Cancel " + id
	case n < 14:
		return m.reschedule(id)
	case n < 15:
		state := pick(m.rng, redis.Scheduled, redis.Retrying)
		require.Equal(m, len(m.inState(state)), m.count(m.queue.RunNow(ctx, state)))
		for _, id := range m.inState(state) {
			m.jobs[id].State = redis.Waiting
		}
		return fmt.Sprint("RunNow ", state)
	case n < 16:
		state, task := pick(m.rng, redis.Waiting, redis.Scheduled, redis.Retrying, redis.Running, redis.Dead), pick(m.rng, "", "x", "y")
		ids := slices.DeleteFunc(m.inState(state), func(id string) bool { return task != "" && m.jobs[id].Task != task })
		require.Equal(m, len(ids), m.count(m.queue.CancelAll(ctx, state, task)))
		for _, id := range ids {
			m.remove(id)
		}
		return fmt.Sprint("CancelAll ", state, " ", task)
	case n < 17:
		require.Equal(m, len(m.inState(redis.Dead)), m.count(m.queue.RequeueAll(ctx)))
		for _, id := range m.inState(redis.Dead) {
			m.jobs[id] = &modelJob{State: redis.Waiting, Task: m.jobs[id].Task}
		}
		return "RequeueAll"
	case n < 18:
		m.limit = 1 + m.rng.IntN(4)
		require.NoError(m, m.queue.SetLimits(ctx, redis.Limits{Running: m.limit}))
		return fmt.Sprint("SetLimits ", m.limit)
	}

	m.paused = m.rng.IntN(3) == 0
	require.NoError(m, map[bool]func(context.Context) error{true: m.queue.Pause, false: m.queue.Resume}[m.paused](ctx))
	return fmt.Sprint("paused: ", m.paused)
}

func (m *stateModel) addJob(id string) string {
	job := enqueue.Job{Queue: "a", ID: id, Task: pick(m.rng, "x", "y"), Due: pick(m.rng, time.Time{}, time.Time{}, time.Now().Add(time.Hour))}
	switch err, held := m.enqueue(job), m.jobs[id]; {
	case held == nil:
		require.NoError(m, err)
		m.jobs[id] = &modelJob{State: map[bool]redis.JobState{true: redis.Waiting, false: redis.Scheduled}[job.Due.IsZero()], Task: job.Task}
	case held.State == redis.Dead:
		require.ErrorIs(m, err, enqueue.ErrDead)
	default:
		require.ErrorIs(m, err, enqueue.ErrExists)
	}
	return fmt.Sprint("Enqueue ", id, " ", job.Due)
}

func (m *stateModel) endRun(id string) string {
	failure := fmt.Errorf("error %d", m.rng.IntN(100))
	job, result := m.jobs[id], pick(m.rng, nil, redis.RetryAfter(time.Hour, failure), redis.RetryAfter(time.Hour, failure), redis.Snooze(time.Hour), redis.ErrDoNotRetry)
	m.running[id].result <- result
	delete(m.running, id)

	switch {
	case result == nil:
		m.done[id] = modelJob{State: redis.Done, Tries: job.Tries + 1, Task: job.Task}
		delete(m.jobs, id)
	case errors.Is(result, redis.ErrSnoozed):
		job.State = redis.Scheduled
	case errors.Is(result, redis.ErrDoNotRetry) || job.Tries+1 == modelTries:
		*job = modelJob{redis.Dead, job.Tries + 1, job.Task, result.Error()}
	default:
		*job = modelJob{redis.Retrying, job.Tries + 1, job.Task, result.Error()}
	}
	return fmt.Sprint(id, " returns ", result)
}

func (m *stateModel) reschedule(id string) string {
	job, delay := m.jobs[id], pick(m.rng, -time.Minute, 30*time.Minute, 2*time.Hour)
	found, err := m.queue.Reschedule(m.Context(), id, time.Now().Add(delay))
	require.NoError(m, err)
	require.Equal(m, job != nil && job.State != redis.Running && job.State != redis.Dead, found)

	switch {
	case !found:
	case delay < 0:
		job.State = redis.Waiting
	case job.State == redis.Waiting && job.Error != "":
		job.State = redis.Retrying
	case job.State == redis.Waiting:
		job.State = redis.Scheduled
	}
	return fmt.Sprint("Reschedule ", id, " ", delay)
}

// remove cancels a job. The result of its run must then change nothing.
func (m *stateModel) remove(id string) {
	if run, ok := m.running[id]; ok {
		run.result <- pick(m.rng, nil, errHandler, redis.ErrDoNotRetry)
	}
	delete(m.running, id)
	delete(m.jobs, id)
	delete(m.done, id)
}

// settle waits for the runs that must begin, and then until the queue agrees with the model.
func (m *stateModel) settle() {
	for !m.paused && len(m.running) < m.limit && len(m.inState(redis.Waiting)) > 0 {
		select {
		case run := <-m.began:
			require.Contains(m, m.inState(redis.Waiting), run.id)
			require.Equal(m, m.jobs[run.id].Tries+1, run.deliveries)
			m.jobs[run.id].State = redis.Running
			m.running[run.id] = run
		case <-time.After(35 * time.Second): // less than a routine check takes
			m.Fatalf("none of %v starts", m.inState(redis.Waiting))
		}
	}

	want := maps.Clone(m.done)
	for id, job := range m.jobs {
		want[id] = *job
	}
	for deadline := time.Now().Add(time.Minute); !maps.Equal(want, m.lookUpAll()) && time.Now().Before(deadline); {
		time.Sleep(time.Millisecond) // an outcome is on its way
	}
	require.Equal(m, want, m.lookUpAll())
	require.Empty(m, m.began)

	s := m.status("a")
	counts := map[redis.JobState]int64{redis.Waiting: s.Waiting(), redis.Scheduled: s.Scheduled, redis.Retrying: s.Retrying, redis.Running: s.Running, redis.Dead: s.Dead}
	for state, n := range counts {
		require.ElementsMatch(m, m.inState(state), m.ids("a", state), state)
		require.Len(m, m.inState(state), int(n), state)
	}
	require.Equal(m, m.paused, s.Paused)
}

func (m *stateModel) lookUpAll() map[string]modelJob {
	jobs := map[string]modelJob{}
	for i := range modelIDs {
		if job := m.job("a", fmt.Sprint("job", i)); job.ID != "" {
			jobs[job.ID] = modelJob{job.State, job.Tries, job.Task(), job.Error}
		}
	}
	return jobs
}

// end removes all jobs, and checks that no key describes one.
func (m *stateModel) end() {
	require.NoError(m, m.queue.Pause(m.Context()))
	for _, state := range []redis.JobState{redis.Waiting, redis.Scheduled, redis.Retrying, redis.Running, redis.Dead} {
		m.count(m.queue.CancelAll(m.Context(), state, ""))
	}
	require.Subset(m, []string{":dead", ":done", ":kept", ":gate"}, m.keysOf("a"))
}
