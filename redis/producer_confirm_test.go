package redis

import (
	"bytes"
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
)

// awaitWait returns when a WAIT is blocked on s.
func awaitWait(t *testing.T, s *testserver.Redis) {
	pollUntil(t, func() bool { return !strings.Contains(s.Text("INFO", "clients"), "blocked_clients:0") })
}

func TestProducerWaitsForReplicas(t *testing.T) {
	topologyTest(t)
	master, replica := replicatedPair(t)
	for _, form := range []producerForm{fastForm, streamForm} {
		master.Text("FLUSHALL")
		r := newProducerRig(t, master, form, Options{})
		r.reopen(ProducerOptions{Replicas: 1})
		require.NoError(t, r.add("a"))
		require.Equal(t, []string{"a"}, form.stored(t, replica))

		// The first attempt runs on another connection. WAIT covers only the writes of its own
		// connection, so the resend must write too, although it is a duplicate.
		replica.Stop()
		r.onNextBatch(func(w producerRequest) bool {
			w.raw, _, _ = bytes.Cut(w.raw, []byte("*3\r\n$4\r\nWAIT"))
			r.deliver(w)
			return true
		})
		result := make(chan error, 1)
		require.NoError(t, r.async("b", func(err error) { result <- err }))
		pollUntil(t, func() bool {
			return len(result) > 0 || !strings.Contains(master.Text("INFO", "clients"), "blocked_clients:0")
		})
		require.NoError(t, r.client.Ping(bg))
		require.Empty(t, result, "a halted replica cannot have confirmed it")
		require.Equal(t, 1, r.client.Stats().Lent.Leased, "WAIT has a connection of its own")
		replica.Cont()
		require.NoError(t, <-result)
		require.Equal(t, []string{"a", "b"}, form.stored(t, replica))
	}
}

func TestProducerReportsUnconfirmedJobs(t *testing.T) {
	topologyTest(t)
	master, replica := replicatedPair(t)
	r := newProducerRig(t, master, streamForm, Options{})
	r.reopen(ProducerOptions{Replicas: 1})
	require.NoError(t, r.add("a"))
	r.awaitIdle()
	replica.Stop()
	defer replica.Cont()

	var id string
	var err error
	answered := 0
	// The timeout must outlast the replies to the job and to one WAIT.
	testserver.Escalate(t, func(timeout time.Duration) bool {
		r.awaitIdle()
		r.sender.options.Timeout = 200*time.Millisecond + timeout
		if id, err = r.push(bg, "b"); fdengine.FateOf(err) != fdengine.Answered {
			require.ErrorIs(t, err, fdengine.ErrTimeout)
			return false
		}
		answered++
		require.ErrorIs(t, err, ErrUnconfirmed)
		return strings.Contains(err.Error(), "0 of 1 replicas")
	})
	require.Len(t, r.do("XRANGE", "jobs", id, id), 1)
	require.EqualValues(t, answered, r.Stats().Unconfirmed)

	// A batch that was answered but not confirmed has run. It must be resent with the same
	// deduplication key, and its jobs are in doubt if that key is lost.
	r.awaitIdle()
	r.sender.options.Timeout = time.Minute
	ctx, cancel := context.WithCancel(bg)
	defer cancel()
	canceled, sends := make(chan struct{}), 0
	r.intercept(func(w producerRequest) bool {
		if w.hasJobs() && strings.Contains(string(w.raw), "\nc.") {
			sends++
			if sends == 2 {
				cancel()
				<-canceled
				r.evict()
			}
		}
		return false
	})
	_, err = r.push(ctx, "c")
	close(canceled)
	requireFate(t, fdengine.MaybeExecuted, err)
	require.ErrorIs(t, err, ErrUnconfirmed)
	require.ErrorIs(t, err, context.Canceled)
	r.awaitIdle()
	require.EqualValues(t, 1, r.Stats().LanesLost)
	require.EqualValues(t, 1, r.Stats().LanesOpened)
	require.Equal(t, 1, strings.Count(strings.Join(r.stored(), ""), "c"))
}

func TestProducerSendsNoJobThatCannotBeConfirmed(t *testing.T) {
	t.Parallel()
	s := start(t, testserver.RedisOptions{})
	r := newProducerRig(t, s, fastForm, Options{})
	refused := func(o ProducerOptions, cause string) {
		t.Helper()
		r.reopen(o)
		for _, call := range []func() error{func() error { return r.Check(bg) }, func() error { return r.add("a") }} {
			pollUntil(t, func() bool {
				err := call()
				requireFate(t, fdengine.NotSent, err)
				require.NotErrorIs(t, err, ErrUnconfirmed)
				return strings.Contains(err.Error(), cause) // the cause is absent if the short Timeout expired first
			})
		}
		require.Empty(t, r.stored())
	}
	refused(ProducerOptions{Replicas: 1, Timeout: 100 * time.Millisecond}, "0 of 1 replicas")
	if s.Has("WAITAOF") {
		refused(ProducerOptions{LocalFsync: true}, "appendonly is disabled")
	} else {
		refused(ProducerOptions{LocalFsync: true}, "refused WAITAOF: redis: ERR unknown command")
	}
	r.do("ACL", "SETUSER", "app", "-wait")
	refused(ProducerOptions{Replicas: 1}, "refused WAIT: redis: NOPERM")

	s = start(t, testserver.RedisOptions{Args: []string{"--rename-command", "EVAL", "HIDDEN"}})
	r = newProducerRig(t, s, fastForm, Options{})
	refused(ProducerOptions{}, "refused EVAL: redis: ERR unknown command")
}

func TestProducerStopsAppendingWhenWaitIsRevoked(t *testing.T) {
	topologyTest(t)
	master, _ := replicatedPair(t)
	r := newProducerRig(t, master, fastForm, Options{})
	r.reopen(ProducerOptions{Replicas: 1})
	require.NoError(t, r.Check(bg))
	require.Empty(t, r.lanes())
	require.NoError(t, r.add("a"))
	r.do("ACL", "SETUSER", "app", "-wait")
	err := r.add("b")
	requireFate(t, fdengine.Answered, err)
	require.ErrorIs(t, err, ErrUnconfirmed)
	requireFate(t, fdengine.NotSent, r.add("c"))
	require.Equal(t, []string{"a", "b"}, r.stored())
}

func TestProducerWaitsForTheAppendOnlyFile(t *testing.T) {
	t.Parallel()
	s := start(t, testserver.RedisOptions{Binary: withWaitAOF(t), Args: []string{"--appendonly", "yes", "--appendfsync", "everysec"}})
	r := newProducerRig(t, s, fastForm, Options{})
	r.reopen(ProducerOptions{LocalFsync: true})
	require.NoError(t, r.add("a"))
	require.Contains(t, s.Text("CLIENT", "LIST"), " cmd=waitaof ")
	s.Kill9()
	s.Restart()
	require.Equal(t, []string{"a"}, r.stored())
}

func TestProducerSendsNoJobWithoutAnAppendOnlyFile(t *testing.T) {
	t.Parallel()
	r := newProducerRig(t, start(t, testserver.RedisOptions{Binary: withWaitAOF(t)}), fastForm, Options{})
	r.reopen(ProducerOptions{LocalFsync: true})
	for _, err := range []error{r.Check(bg), r.add("a")} {
		requireFate(t, fdengine.NotSent, err)
		require.ErrorContains(t, err, "appendonly is disabled")
	}
	require.Empty(t, r.stored())
}

// When the master is demoted, it answers WAIT with UNBLOCKED, although the batch has run.
func TestProducerReportsMaybeExecutedAfterAnUnblockedWait(t *testing.T) {
	topologyTest(t)
	master, replica := replicatedPair(t)
	r := newProducerRig(t, master, fastForm, Options{})
	r.reopen(ProducerOptions{Replicas: 1})
	require.NoError(t, r.add("a"))
	replica.Stop()
	resent := make(chan struct{})
	r.onNextBatch(func(producerRequest) bool {
		r.onNextBatch(func(producerRequest) bool { <-resent; return false })
		return false
	})
	result := make(chan error, 1)
	require.NoError(t, r.async("b", func(err error) { result <- err }))
	pollUntil(t, func() bool { return len(r.stored()) == 2 })
	makeReplica(master, replica)
	master.Text("REPLICAOF", "NO", "ONE")
	r.evict()
	close(resent)
	replica.Cont()
	requireFate(t, fdengine.MaybeExecuted, <-result)
	require.Equal(t, []string{"a", "b"}, r.stored())
}

// produceDuring adds jobs from several goroutines before, during and after fault, and returns their names.
func produceDuring(t *testing.T, p testProducer, fault func()) (jobs []string) {
	var next atomic.Int64
	var stop atomic.Bool
	var all sync.WaitGroup
	defer func() {
		stop.Store(true)
		all.Wait()
		for i := range next.Load() {
			jobs = append(jobs, fmt.Sprint(i+1))
		}
	}()
	for range 4 {
		all.Go(func() {
			for ; !stop.Load(); time.Sleep(5 * time.Millisecond) { // the sleep limits the number of jobs
				if err := p.add(fmt.Sprint(next.Add(1))); err != nil {
					t.Error(err)
					return
				}
			}
		})
	}
	awaitJobs(t, p)
	fault()
	awaitJobs(t, p)
	return nil
}

// awaitJobs waits until p has added some more jobs.
func awaitJobs(t *testing.T, p testProducer) {
	from := p.Stats().Added
	pollUntil(t, func() bool { return p.Stats().Added > from+20 || t.Failed() })
}

// requireEachOnce checks that stored holds exactly the jobs, in any order.
func requireEachOnce(t *testing.T, jobs, stored []string) {
	t.Helper()
	require.Equal(t, slices.Sorted(slices.Values(jobs)), slices.Sorted(slices.Values(stored)))
}

func TestProducerFollowsItsSlot(t *testing.T) {
	topologyTest(t)
	nodes, connect := stableCluster(t)
	slot := slotOfKey("jobs")
	home := nodes.Master(slot)
	for _, o := range []ProducerOptions{{Lanes: 1}, {Lanes: 1, Replicas: 1}} {
		c := connect()
		p := fastForm.open(t, c, o)
		jobs := produceDuring(t, p, func() {
			finish := beginMove(nodes, "jobs")
			home.Text("CONFIG", "RESETSTAT")
			// Move the list without the producer's deduplication key, which stalls the producer.
			migrateKey(nodes, "jobs")
			pollUntil(t, func() bool {
				refused := home.Text("INFO", "errorstats")
				return strings.Contains(refused, "errorstat_ASK") || strings.Contains(refused, "errorstat_TRYAGAIN")
			})
			lanes, err := home.Do("KEYS", "jobs:producer:*")
			require.NoError(t, err)
			migrateKey(nodes, lanes.([]any)[0].(string))
			awaitJobs(t, p) // each batch is now redirected by ASK
			finish()
		})
		requireEachOnce(t, jobs, fastForm.stored(t, nodes.Master(slot)))
		require.Equal(t, o.Replicas, c.MasterOf([]byte("jobs")).Stats().Lent.Leased, "WAIT has its own connection after a redirect")
		nodes.Master(slot).Text("FLUSHALL")
		nodes.MoveSlots(slot, slot, nodes.Master(slot), home)
	}
	_, err := NewListProducer(connect(), ProducerOptions{Key: "a{}b"})
	require.ErrorContains(t, err, "hash tag")
}

func TestProducerLosesNoConfirmedJobInAFailover(t *testing.T) {
	topologyTest(t)
	master, replica := replicatedPair(t)
	// This server replicates the future primary, so that WAIT can succeed after the failover.
	other := testserver.StartRedis(t, testserver.RedisOptions{})
	makeReplica(other, replica)
	c := connect(t, Options{Addrs: []string{master.Addr(), replica.Addr()}})
	jobs := produceDuring(t, fastForm.open(t, c, ProducerOptions{Replicas: 1}), func() {
		master.Text("ACL", "SETUSER", "default", "-psync", "-sync")
		master.Text("CLIENT", "KILL", "TYPE", "replica")
		awaitWait(t, master)
		master.Kill9()
		replica.Text("REPLICAOF", "NO", "ONE")
	})
	requireEachOnce(t, jobs, fastForm.stored(t, replica))
	require.Zero(t, c.Stats().Producers.Losses)
}

// The WAIT for a batch must go to the node that has run it.
func TestTheRedirectOfAnotherCommandLeavesABatchItsConfirmer(t *testing.T) {
	topologyTest(t)
	nodes, connectCluster := stableCluster(t)
	c := connectCluster()
	do(t, c, Get("jobs"))
	from := c.backend.primaryOf([]byte("jobs")).confirmer(WaitOptions{Replicas: 1})
	batch := new(batchCmd)
	from.redirected = batch

	engine := from.Reroute(fdengine.Hint{Addr: nodes.Addrs()[0]})
	require.NotSame(t, engine, from.Reroute(fdengine.Hint{Addr: nodes.Addrs()[1]}))
	require.Same(t, engine, batch.confirmer.Load().engine)
}
