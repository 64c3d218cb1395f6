package enqueue_test

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/enqueue"
	"github.com/fdengine/fullduplex/internal/proxycode"
	"github.com/fdengine/fullduplex/internal/testrig/interpose"
	"github.com/fdengine/fullduplex/internal/testrig/relay"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
	"github.com/fdengine/fullduplex/redis"
)

func TestAnEmptyQueueGoesADayAfterItsLastJob(t *testing.T) {
	r := newSetRig(t)
	for queue, age := range map[string]time.Duration{"old": 25, "young": 23, "dead": 25, "paused": 25, "limited": 25, "kept": 25} {
		entry := r.server.Text("XADD", streamOf(queue), fmt.Sprint(time.Now().Add(-age*time.Hour).UnixMilli(), "-0"), "payload", "x")
		r.server.Int("XDEL", streamOf(queue), entry)
		r.server.Int("HSET", streamOf(queue)+":errors", entry, "1 1 left by an earlier worker")
		r.server.Int("ZADD", setNames, "0", queue)
	}
	r.server.Text("XADD", streamOf("dead")+":dead", "*", "dead.id", "x")
	r.server.Int("ZADD", streamOf("kept")+":kept", "9e15", "x")
	require.NoError(t, r.worker.Queue("paused").Pause(t.Context()))
	require.NoError(t, r.worker.Queue("limited").SetLimits(t.Context(), redis.Limits{Running: 1}))

	r.run(succeed)
	r.awaitIdle()
	require.Equal(t, []string{"dead", "kept", "limited", "paused", "young"}, r.queues())
	require.Equal(t, 5, r.server.Int("ZCOUNT", setNames, "-inf", "1e15"))
	for _, queue := range []string{"old", "young", "dead", "paused"} {
		require.NotContains(t, r.keysOf(queue), ":errors", queue)
	}

	r.add(1, "old")
	r.awaitStarted(1)
}

func TestTheHourlyScanChecksOnlyMissingQueues(t *testing.T) {
	r := newSetRig(t)
	r.add(1, tenants(50)...)
	r.run(succeed)
	r.awaitIdle()
	require.Equal(t, -1, r.server.Int("PTTL", "hooks:{hooks}:scanned"), "a full server would evict it")

	steps := r.calls("xlen")
	r.server.Text("XADD", streamOf("lost"), "*", "payload", "x")
	r.server.Int("ZADD", setNames, "2e15", "{whole}") // the hour has passed
	r.awaitStarted(51)
	require.Less(t, r.calls("xlen")-steps, 10)
}

func TestALateSuccessLeavesNothing(t *testing.T) {
	r := newSetRig(t)
	r.add(1, "a")
	r.worker.Parallel, r.worker.TTR = 1, time.Hour
	finish := make(chan struct{})
	r.run(func(context.Context, *redis.Job) error {
		<-finish
		return nil
	})
	r.awaitStarted(1)

	key := streamOf("a")
	require.NoError(t, second(r.server.Do("XCLAIM", key, "workers", "cut off", "0", r.server.Text("HGET", key+":ids", "a/0"), "IDLE", "7200000", "JUSTID")))
	r.server.Int("ZADD", setNames, "0", "a")
	r.worker.TTR = time.Second
	r.run(retryInAnHour)
	r.await(func() bool { return r.status("a").Retrying == 1 })

	close(finish)
	r.awaitEmpty("a")
	require.Empty(t, r.keysOf("a"))
}

func TestACanceledJobThatFailsLeavesNothing(t *testing.T) {
	r := newSetRig(t)
	r.add(2, "a")
	stop := r.run(func(ctx context.Context, j *redis.Job) error {
		assert.True(t, r.cancel("a", j.ID))
		return map[string]error{"a/0": errHandler, "a/1": redis.ErrDoNotRetry}[j.ID]
	})
	r.await(func() bool { return r.client.Stats().Consumers.ReservationsLost == 2 })
	stop()
	require.Empty(t, r.keysOf("a"))
}

func TestAHandlerCannotEndItsJobItself(t *testing.T) {
	r := newSetRig(t)
	r.add(1, "a")
	r.run(func(ctx context.Context, j *redis.Job) error {
		for _, err := range []error{j.Ack(ctx), j.Delete(ctx), j.Release(ctx), j.ReleaseAfter(ctx, time.Hour)} {
			assert.ErrorContains(t, err, "what its handler returns")
		}
		assert.NoError(t, j.Touch(ctx))
		return retryInAnHour(ctx, j)
	})
	r.await(func() bool { return r.status("a").Retrying == 1 })
}

func TestAJobThatIsTooLargeFailsAlone(t *testing.T) {
	for remedy, limit := range map[string]func(*setRig){
		"MaxReply": func(r *setRig) {
			o := redis.Options{Addr: r.server.Addr()}
			o.Engine.MaxReply = 1 << 20
			r.worker.Client = connect(r.T, o)
		},
		"client-output-buffer-limit": func(r *setRig) {
			r.server.Text("CONFIG", "SET", "client-output-buffer-limit", "normal 500kb 0 0")
			r.worker.Client = connect(r.T, redis.Options{Addr: r.server.Addr()})
		},
	} {
		t.Run(remedy, func(t *testing.T) {
			r := newSetRig(t)
			size := map[string]int{"MaxReply": 2 << 20, "client-output-buffer-limit": 900 << 10}[remedy]
			r.addAll(30, func(i int) enqueue.Job {
				return enqueue.Job{ID: fmt.Sprint(i), Payload: make([]byte, map[int]int{5: size}[i]+5000)}
			})
			limit(r)
			r.worker.Tries = 1
			stop := r.run(succeed)
			r.awaitEmpty("default")
			stop()
			require.Equal(t, 29, r.started())

			r.server.Text("CONFIG", "SET", "client-output-buffer-limit", "normal 0 0 0")
			r.worker.Client = r.client
			require.Contains(t, r.job("", "5").Error, remedy)
		})
	}
}

func TestAJobThatIsTooLargeHasItsOwnTries(t *testing.T) {
	r := newSetRig(t)
	require.NoError(t, r.enqueue(enqueue.Job{ID: "large", Tries: 6, Payload: make([]byte, 2<<20)}))
	o := redis.Options{Addr: r.server.Addr()}
	o.Engine.MaxReply = 1 << 20
	r.worker.Client = connect(t, o)
	r.worker.Tries, r.worker.MaxPause = 2, time.Millisecond
	r.run(succeed)
	r.awaitEmpty("default")

	r.worker.Client = r.client
	require.Equal(t, 6, r.job("", "large").Tries)
}

func TestAWorkerOfADistantServerTakesMoreInACall(t *testing.T) {
	for name, load := range map[string]struct{ jobs, size, mostCalls int }{"large": {32, 600 << 10, 8}, "many": {1000, 10, 3}} {
		t.Run(name, func(t *testing.T) {
			r := newSetRig(t)
			r.addAll(load.jobs, func(int) enqueue.Job { return enqueue.Job{Payload: make([]byte, load.size)} })
			r.worker.Client = connect(t, redis.Options{Addr: relay.WithLatency(t, r.server.Addr(), 40*time.Millisecond)})
			r.worker.Parallel, r.worker.PerQueue = load.jobs, load.jobs
			r.run(hang)
			r.awaitStarted(load.jobs)

			// The first take reads a few jobs to learn their size, and can then read again.
			require.LessOrEqual(t, r.calls("xreadgroup")-2, load.mostCalls)
		})
	}
}

func TestLargeJobsArriveWhole(t *testing.T) {
	r := newSetRig(t)
	r.worker.Parallel = 32
	sizes := []int{10, 10, 10, 700 << 10, 2 << 20, 10, 700 << 10}
	r.addAll(len(sizes), func(i int) enqueue.Job {
		return enqueue.Job{ID: fmt.Sprint(sizes[i], " ", i), Payload: make([]byte, sizes[i])}
	})
	plain := r.server.Text("XADD", streamOf("default"), "*", "payload", strings.Repeat("x", 2<<20))
	r.run(func(_ context.Context, j *redis.Job) error {
		assert.True(t, strings.HasPrefix(j.ID, fmt.Sprint(len(j.Payload()), " ")) || j.ID == plain && len(j.Payload()) == 2<<20, j.ID)
		return nil
	})
	r.awaitEmpty("default")
	require.Equal(t, len(sizes)+1, r.started())
	require.Zero(t, r.client.Stats().Consumers.Redelivered)
}

func TestATakeThatLosesItsReplySpendsNoTry(t *testing.T) {
	r := newSetRig(t)
	r.add(30, "a")
	var cutsLeft atomic.Int64
	cutsLeft.Store(5)
	link := relay.Start(t, r.server.Addr(), relay.Options{Direct: true, OnLink: func(l *relay.Link) {
		l.SetFilter(relay.Replies, func(_ context.Context, data []byte) []byte {
			if !strings.Contains(string(data), "a/1") || cutsLeft.Add(-1) < 0 {
				return data
			}
			l.Cut()
			return nil
		})
	}})
	r.worker.Client = connect(t, redis.Options{Addr: link.Addr()})
	r.worker.Tries, r.worker.TTR = 1, time.Hour
	r.run(succeed)
	r.awaitEmpty("a")

	require.Negative(t, cutsLeft.Load())
	require.Len(t, r.deliveries(), 30)
	for id, deliveries := range r.deliveries() {
		require.Equal(t, []int{1}, deliveries, id)
	}
}

func TestAWorkerSendsEachScriptsSourceOnce(t *testing.T) {
	r := newSetRig(t)
	r.worker.Parallel = 1
	r.add(200, "a")
	sources := r.calls("eval")
	stop := r.run(func(_ context.Context, j *redis.Job) error {
		if j.ID == "a/100" {
			r.server.Text("SCRIPT", "FLUSH")
		}
		return nil
	})
	r.awaitEmpty("a")
	stop()
	require.Less(t, r.calls("eval")-sources, 30)

	r.server.Text("ACL", "SETUSER", "default", "-evalsha")
	r.add(20, "b")
	r.run(succeed)
	r.awaitEmpty("b")
	require.Equal(t, 220, r.started())
}

func TestAWorkerNamesScriptsByDigestOnlyBehindOurOwnProxy(t *testing.T) {
	for clientID, want := range map[string]bool{fmt.Sprint(":", proxycode.FirstClientID, "\r\n"): true, "-ERR unknown command\r\n": false} {
		t.Run(fmt.Sprint(want), func(t *testing.T) {
			r := newSetRig(t)
			r.add(20, "a")
			var byDigest atomic.Bool
			r.worker.Client = connect(t, redis.Options{Addr: interpose.Start(t, r.server.Addr(), func(req interpose.Request) string {
				switch req.Words[0] {
				case "HELLO":
					return "-ERR unknown command\r\n"
				case "CLIENT":
					if req.Words[1] == "ID" {
						return clientID
					}
				case "EVALSHA":
					byDigest.Store(true)
				}
				return req.Run()
			})})
			r.run(succeed)
			r.awaitEmpty("a")
			require.Equal(t, want, byDigest.Load())
		})
	}
}

// migration opens the move of a queue's slot to another master.
type migration struct {
	cluster  *testserver.Cluster
	from, to *testserver.Redis
	slot     string
}

func beginMigration(c *testserver.Cluster, queue string) migration {
	slot := c.Nodes[0].Int("CLUSTER", "KEYSLOT", queue)
	m := migration{c, c.Master(slot), c.Master((slot + 16384/3) % 16384), fmt.Sprint(slot)}
	m.to.Text("CLUSTER", "SETSLOT", m.slot, "IMPORTING", m.from.Text("CLUSTER", "MYID"))
	m.from.Text("CLUSTER", "SETSLOT", m.slot, "MIGRATING", m.to.Text("CLUSTER", "MYID"))
	return m
}

func (m migration) move(key string) {
	host, port, _ := strings.Cut(m.to.Addr(), ":")
	m.from.Text("MIGRATE", host, port, key, "0", "60000")
}

func (m migration) finish(t *testing.T) {
	keys, err := m.from.Do("CLUSTER", "GETKEYSINSLOT", m.slot, "1000")
	require.NoError(t, err)
	for _, key := range keys.([]any) {
		m.move(key.(string))
	}
	m.cluster.AwaitEpoch(m.to)
	for _, n := range []*testserver.Redis{m.to, m.from} {
		n.Text("CLUSTER", "SETSLOT", m.slot, "NODE", m.to.Text("CLUSTER", "MYID"))
	}
}

func TestQueuesGoOnWhileTheirSlotsMigrate(t *testing.T) {
	t.Parallel()
	c := testserver.StartCluster(t, "--cluster-node-timeout", "600000")
	r, ctx := setRigOn(t, redis.Options{Addrs: c.Addrs()}), t.Context()
	r.produce(enqueue.StreamOptions{Remember: time.Hour})
	r.add(20, "runs", "fails", "paused", "deleted", "bystander")
	require.NoError(t, r.worker.Queue("paused").Pause(ctx))
	require.NoError(t, r.worker.Queue("deleted").Pause(ctx))
	require.NoError(t, r.worker.Queue("bystander").Pause(ctx))
	var migrations []migration
	for _, queue := range []string{"runs", "fails", "paused", "deleted"} {
		migrations = append(migrations, beginMigration(c, queue))
	}
	migrations[2].move(streamOf("paused") + ":gate")
	migrations[3].move(streamOf("deleted") + ":sent:deleted/0")

	r.run(func(ctx context.Context, j *redis.Job) error {
		return map[string]error{"fails/3": retryInAnHour(ctx, j), "fails/4": redis.ErrDoNotRetry}[j.ID]
	})
	r.await(func() bool { return r.status("runs").Entries == 0 && r.started() >= 24 })
	for _, queue := range []string{"deleted", "bystander"} {
		require.NoError(t, r.worker.Queue(queue).Delete(ctx))
	}

	for _, m := range migrations {
		m.finish(t)
	}
	r.await(func() bool {
		return r.status("fails") == redis.StreamStatus{Entries: 1, Pending: 1, Retrying: 1, Dead: 1}
	})
	require.Len(t, r.deliveries(), 40)
	require.Equal(t, slices.Repeat([][]int{{1}}, 2), [][]int{r.deliveries()["fails/3"], r.deliveries()["fails/4"]})
	r.add(20, "deleted", "bystander") // their ids are forgotten
}

func TestAnOutcomeThatWaitsForAMigrationHoldsUpNoOther(t *testing.T) {
	t.Parallel()
	c := testserver.StartCluster(t, "--cluster-node-timeout", "600000")
	r := setRigOn(t, redis.Options{Addrs: c.Addrs()})
	r.worker.Parallel, r.worker.TTR = 32, time.Hour
	r.worker.PerQueue = 2 // the outcome that waits takes one of them
	queues := map[string]struct {
		outcome error
		state   redis.JobState
	}{
		"retries":             {redis.RetryAfter(time.Hour, nil), redis.Retrying},
		"retries beside some": {redis.RetryAfter(time.Hour, nil), redis.Retrying},
		"snoozes":             {redis.Snooze(time.Hour), redis.Scheduled},
		"dies":                {redis.ErrDoNotRetry, redis.Dead},
		"dies beside some":    {redis.ErrDoNotRetry, redis.Dead},
	}

	// These queues have the keys of a snoozing job, but neither those of a retry nor those of a dead job.
	stop := r.run(func(context.Context, *redis.Job) error { return redis.Snooze(time.Hour) })
	for _, queue := range []string{"retries beside some", "dies beside some"} {
		require.NoError(t, r.enqueue(enqueue.Job{Queue: queue, ID: "snoozing"}))
		r.await(func() bool { return r.status(queue).Scheduled == 1 })
	}
	stop()

	keeping := setRigOn(t, redis.Options{Addrs: c.Addrs()})
	keeping.worker.Set = "keeps"
	keeping.worker.Keep, keeping.worker.TTR = time.Hour, time.Hour
	keeping.produce(enqueue.StreamOptions{Set: "keeps"})
	keeping.add(1, "dies") // in the slot of the other set's queue

	var migrations []migration
	for queue := range queues {
		require.NoError(t, r.enqueue(enqueue.Job{Queue: queue, ID: queue}))
		r.add(4, queue)
		migrations = append(migrations, beginMigration(c, queue))
	}
	keeping.run(succeed)
	r.run(func(_ context.Context, j *redis.Job) error { return queues[j.ID].outcome })
	keeping.awaitStarted(1)
	taken := keeping.job("dies", "dies/0").Time
	r.await(func() bool { return keeping.job("dies", "dies/0").Time.Sub(taken) > 200*time.Millisecond }) // it is renewed meanwhile
	for queue := range queues {
		r.await(func() bool { s := r.status(queue); return s.Entries-s.Scheduled == 1 })
	}

	for _, m := range migrations {
		m.finish(t)
	}
	for queue, want := range queues {
		r.await(func() bool { return r.job(queue, queue).State == want.state })
		require.Equal(t, []int{1}, r.deliveries()[queue], queue)
	}
	r.await(func() bool { return keeping.job("dies", "dies/0").State == redis.Done })
}

// The prefix has a hash tag, so it decides the queue's slot.
func TestAnOperatorsCallsFollowASplitQueue(t *testing.T) {
	t.Parallel()
	c := testserver.StartCluster(t, "--cluster-node-timeout", "600000")
	r := setRigOn(t, redis.Options{Addrs: c.Addrs()})
	r.prefixKeys("{shop}:")
	r.produce(enqueue.StreamOptions{Remember: time.Hour})
	r.add(1, "a", "b")
	require.NoError(t, second(r.producer.Shutdown(t.Context())))
	m := beginMigration(c, "shop")

	m.move("{shop}:" + streamOf("a") + ":sent:a/0")
	require.NoError(t, r.worker.Queue("a").Delete(t.Context()))
	require.Zero(t, m.to.Int("DBSIZE"))

	m.move("{shop}:" + streamOf("b") + ":ids")
	counted := make(chan error, 1)
	go func() { counted <- second(r.worker.Queue("b").Status(t.Context())) }()
	require.Never(t, func() bool { return len(counted) > 0 }, 300*time.Millisecond, 50*time.Millisecond)
	m.finish(t)
	require.NoError(t, <-counted)
}

func TestDeleteNeedsOnlyTheShardOfItsQueue(t *testing.T) {
	t.Parallel()
	c := testserver.StartCluster(t, "--cluster-node-timeout", "600000")
	r := setRigOn(t, redis.Options{Addrs: c.Addrs()})
	r.produce(enqueue.StreamOptions{Remember: time.Hour})
	masterOf := func(name string) *testserver.Redis { return c.Master(c.Nodes[0].Int("CLUSTER", "KEYSLOT", name)) }
	queue := tenants(20)[slices.IndexFunc(tenants(20), func(name string) bool { return masterOf(name) != masterOf("hooks") })]
	own, ofSet := masterOf(queue), masterOf("hooks")
	r.add(3, queue)

	ofSet.Stop()
	defer ofSet.Cont()
	require.NoError(t, r.worker.Queue(queue).Delete(t.Context()))
	require.Zero(t, own.Int("EXISTS", streamOf(queue), streamOf(queue)+":ids", streamOf(queue)+":sent:"+queue+"/0"))
}

func TestAJobThatOutlivesDeleteKeepsItsID(t *testing.T) {
	r := newSetRig(t)
	r.produce(enqueue.StreamOptions{Remember: time.Hour})
	r.add(1, "a")
	added := false
	link := relay.Start(t, r.server.Addr(), relay.Options{Direct: true, OnLink: func(l *relay.Link) {
		l.SetFilter(relay.Replies, func(_ context.Context, data []byte) []byte {
			if !added && r.server.Int("EXISTS", streamOf("a")) == 0 {
				added = true
				assert.NoError(t, r.enqueue(enqueue.Job{Queue: "a", ID: "later"}))
			}
			return data
		})
	}})
	require.NoError(t, redis.QueueWorker{Client: connect(t, redis.Options{Addr: link.Addr()}), Set: "hooks"}.Queue("a").Delete(t.Context()))

	require.True(t, r.cancel("a", "later"))
	require.ErrorIs(t, r.enqueue(enqueue.Job{Queue: "a", ID: "later"}), enqueue.ErrExists)
}
