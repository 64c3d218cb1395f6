package jobdtest

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/ctxtime"
	"github.com/fdengine/fullduplex/jobs"
)

// After each overload, service returns without help, no acknowledged job is lost, and no job of a
// live worker runs twice. The nodes sleep in place of expensive work, so that any machine is overloaded.
func TestRecoveryFromOverload(t *testing.T) {
	s := startSystem(t)
	for _, overload := range []struct {
		name  string
		lease time.Duration // of a job that an HTTP worker runs throughout
		cause func(*system, *heldJob)
	}{
		{"pause", 10 * time.Second, (*system).pauseLargeLeader},
		{"limit", 10 * time.Second, (*system).submitAtLimit},
		{"handshakes", time.Minute, (*system).restartUnderCrowd},
	} {
		passed := t.Run(overload.name, func(t *testing.T) {
			s.t = t
			held := s.hold(overload.name, overload.lease)
			overload.cause(s, held)
			s.finish(held)
			s.requireService()
			s.requireEachRanOnce()
		})
		if !passed {
			return
		}
	}
}

// pauseLargeLeader interrupts a leader for which a pass over the delayed jobs, or over the retained
// ones, is itself an outage.
func (s *system) pauseLargeLeader(*heldJob) {
	const count = int(1200 * time.Millisecond / visitTime)
	s.submitDelayed("retained", count)
	s.cancelAll("retained", count)
	s.submitDelayed("delayed", count)

	leader := s.leader(s.Nodes).Process()
	require.NoError(s.t, leader.Pause())
	ctxtime.Sleep(s.ctx, 1200*time.Millisecond)
	require.NoError(s.t, leader.Resume())
	s.requireLeaseExpires("after-pause")
	require.NotContains(s.t, leader.Output(), idleVisitNotice) // a loop of outages can also end by chance

	s.jobd("retention", "set", "--to", s.URL(), "--done", "2h")
	s.requireLeaseExpires("after-retention")
	require.Contains(s.t, leader.Output(), idleVisitNotice)
	s.cancelAll("delayed", count)
}

func (s *system) submitDelayed(queue string, count int) {
	all := slices.Repeat([]jobs.Job{{Queue: queue, Due: time.Now().Add(time.Hour)}}, count)
	for _, err := range s.Client.SubmitAll(s.ctx, slices.Values(all)) {
		require.NoError(s.t, err)
	}
}

func (s *system) cancelAll(queue string, want int) {
	canceled, err := s.Client.CancelAll(s.ctx, jobs.Filter{Queue: queue, State: jobs.Waiting})
	require.NoError(s.t, err)
	require.Equal(s.t, want, canceled)
}

// requireLeaseExpires abandons a lease. Each outage extends it, so it expires only once they have ended.
func (s *system) requireLeaseExpires(id string) {
	ctx, cancel := context.WithTimeout(s.ctx, Timeout)
	defer cancel()
	_, err := s.Client.Submit(ctx, jobs.Job{ID: id, Queue: id, Tries: 1})
	require.NoError(s.t, err)
	leased, err := s.Client.Lease(ctx, jobs.Lease{Queue: id, Worker: "dead", Count: 1, For: 2 * time.Second})
	require.NoError(s.t, err)
	require.Len(s.t, leased, 1)

	_, err = s.Client.Wait(ctx, id)
	require.NoError(s.t, err, "the outages do not end")
}

// submitAtLimit sends batches and single jobs through the API while workers slowly make room. It
// goes on for more renewals than fit in one lease.
func (s *system) submitAtLimit(held *heldJob) {
	var producers sync.WaitGroup
	defer producers.Wait()
	defer s.Network.Delay(func(f Flow) bool { return f.Peer && !f.Reply }, 100*time.Millisecond)()
	var over atomic.Bool
	defer over.Store(true)

	for _, size := range []int{1000, 1000, 1000, 1000, 1, 1, 1, 1} {
		producers.Go(func() {
			for !over.Load() && ctxtime.Sleep(s.ctx, 100*time.Millisecond) {
				s.submitNew(size)
			}
		})
	}
	s.await("the limit", func() error {
		stats, err := s.Client.Stats(s.ctx)
		if err != nil {
			return err
		}

		unfinished := 0
		for _, q := range stats.Queues {
			unfinished += q.Waiting + q.Delayed + q.Running
		}
		if unfinished < maxJobs-workers {
			return fmt.Errorf("%d jobs are unfinished", unfinished)
		}
		return nil
	})

	s.awaitRenewals(held, 12)
}

// restartUnderCrowd restarts all nodes while more clients wait than a node can sign for before they
// give up. The nodes must find each other, answer health checks and serve every client.
func (s *system) restartUnderCrowd(*heldJob) {
	const crowd = 50
	for _, n := range s.Nodes {
		n.Process().Kill()
	}

	var clients sync.WaitGroup
	defer clients.Wait()
	ctx, cancel := context.WithCancel(s.ctx)
	defer cancel()
	var served atomic.Int64
	for range crowd {
		client, err := jobs.New(s.Options())
		require.NoError(s.t, err)
		clients.Go(func() {
			defer client.Close()
			id := s.newID()
			for ctx.Err() == nil {
				if _, err := client.Submit(ctx, jobs.Job{ID: id, Queue: workQueue}); err == nil {
					s.acknowledge(id)
					served.Add(1)
					return
				}
			}
		})
	}

	for _, n := range s.Nodes {
		n.Wrapper = []string{"env", "GOMAXPROCS=2", slowKeyVariable + "=1"}
		require.NoError(s.t, n.Launch(s.ctx, s.Nodes, systemFlags...))
	}
	s.await("the crowd to be served", func() error {
		if count := served.Load(); count < crowd {
			return fmt.Errorf("%d of %d clients are served", count, crowd)
		}
		return nil
	})
}
