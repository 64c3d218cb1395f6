package redis

import (
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/testserver"
)

// More than 64 KiB are in flight, so the write pause finds a command that is only partly read.
func TestPlannedFailoverUnderLoadFailsNoCall(t *testing.T) {
	primary, replica := testserver.StartReplicated(t)
	c, err := New(Options{Addrs: []string{primary.Addr(), replica.Addr()}})
	require.NoError(t, err)
	defer func() { _ = c.Close(); <-c.Done() }()
	var counted atomic.Int64
	var stop atomic.Bool
	var callers sync.WaitGroup
	finish := func() { stop.Store(true); callers.Wait() }
	defer finish()
	key := strings.Repeat("n", 4000)
	for range 64 {
		callers.Go(func() {
			for !stop.Load() && assert.NoError(t, c.Do(bg, Incr(key))) {
				counted.Add(1)
			}
		})
	}
	for range 2 {
		awaitRole(t, primary, "state=online")
		before := counted.Load()
		require.Eventually(t, func() bool { return counted.Load() > before+200 || t.Failed() }, time.Minute, time.Millisecond)
		primary.Text("FAILOVER")
		awaitRole(t, replica, "role:master")
		awaitRole(t, primary, "master_link_status:up")
		primary, replica = replica, primary
	}
	finish()
	require.EqualValues(t, counted.Load(), primary.Int("GET", key))
}

func TestConfirmedProducersUnderLoadKeepTheirConnection(t *testing.T) {
	primary, _ := testserver.StartReplicated(t)
	c, err := New(Options{Addr: primary.Addr()})
	require.NoError(t, err)
	defer func() { _ = c.Close(); <-c.Done() }()
	const queues, perQueue, jobs = 4, 16, 50
	var callers sync.WaitGroup
	for i := range queues {
		p, err := NewListProducer(c, ProducerOptions{Key: fmt.Sprint("q", i), Replicas: 1})
		require.NoError(t, err)
		defer p.Close()
		for range perQueue {
			callers.Go(func() {
				for n := 0; n < jobs && !t.Failed(); n++ {
					assert.NoError(t, p.Push(bg, strings.Repeat("x", 2000)))
				}
			})
		}
	}
	callers.Wait()
	for i := range queues {
		require.Equal(t, perQueue*jobs, primary.Int("LLEN", fmt.Sprint("q", i)))
	}
	require.Zero(t, c.core.node.confirmers()[0].engine.Stats().Cuts, "a stall ends in a read timeout")
}
