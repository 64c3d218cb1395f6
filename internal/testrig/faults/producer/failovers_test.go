package producer

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/faults/tally"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
	"github.com/fdengine/fullduplex/redis"
)

// The number of callers, their pause between jobs, and the producers' timeout in TestFailovers.
const (
	failoverCallers = 16
	failoverPause   = 10 * time.Millisecond
	failoverTimeout = 5 * time.Second
	// downtime is how long a crashed primary stays down after it is replaced. It is long enough for
	// two batches to time out in turn: one that lacks its replicas' confirmation, and the one that
	// waits behind it.
	downtime = 2*failoverTimeout + time.Second
)

// failover is a way to replace the primary.
type failover struct {
	name     string
	lossless bool // no job is lost, even if no replica confirmed it
	// prepare returns the options of a client for the nodes, and a function that replaces the primary.
	// That function returns the new primary when all other nodes are its replicas.
	prepare func(t *testing.T, nodes []*testserver.Redis) (redis.Options, func() *testserver.Redis)
}

var failovers = []failover{
	{name: "crash", prepare: crash},
	{name: "forced", prepare: forced},
	{name: "coordinated", prepare: coordinated, lossless: true},
}

// monitor starts Sentinels for the nodes, and returns them with the options of a client.
func monitor(t *testing.T, nodes []*testserver.Redis) (*testserver.Sentinel, redis.Options) {
	s := testserver.Monitor(t, nodes)
	for _, n := range s.Sentinels { // longer timeouts, so that a busy machine causes no spurious failovers
		n.Text("SENTINEL", "SET", testserver.PrimaryName, "down-after-milliseconds", "2000", "failover-timeout", "5000")
	}
	return s, redis.Options{Addrs: s.Addrs(), MasterName: testserver.PrimaryName}
}

func crash(t *testing.T, nodes []*testserver.Redis) (redis.Options, func() *testserver.Redis) {
	s, o := monitor(t, nodes)
	return o, func() *testserver.Redis {
		nodes[0].Kill9()
		primary, _ := s.AwaitPrimary(nodes[0])
		time.Sleep(downtime)
		s.AwaitHealthy()
		nodes[0].Restart()
		s.AwaitHealthy()
		return primary
	}
}

func forced(t *testing.T, nodes []*testserver.Redis) (redis.Options, func() *testserver.Redis) {
	s, o := monitor(t, nodes)
	return o, func() *testserver.Redis {
		primary, _ := s.Failover()
		s.AwaitHealthy()
		return primary
	}
}

// coordinated uses the server's FAILOVER command, which pauses writes until the replica has them all.
func coordinated(t *testing.T, nodes []*testserver.Redis) (o redis.Options, replace func() *testserver.Redis) {
	for _, n := range nodes {
		o.Addrs = append(o.Addrs, n.Addr())
	}
	old, primary := nodes[0], nodes[1]
	host, port, err := net.SplitHostPort(primary.Addr())
	require.NoError(t, err)
	awaitInfo := func(n *testserver.Redis, want string) {
		require.Eventually(t, func() bool {
			info, _ := n.Do("INFO", "replication")
			return strings.Contains(fmt.Sprint(info), want)
		}, time.Minute, pause, "%s does not report %s", n.Addr(), want)
	}
	return o, func() *testserver.Redis {
		old.Text("FAILOVER", "TO", host, port)
		awaitInfo(primary, "role:master")
		awaitInfo(old, "master_link_status:up")
		for _, n := range nodes[2:] { // after FAILOVER these still replicate from the old primary, so WAIT would not count them
			n.Text("REPLICAOF", host, port)
			awaitInfo(n, "master_link_status:up")
		}
		return primary
	}
}

// No failover duplicates a job or causes a wrong fate to be reported. No acknowledged job is lost
// if all replicas confirmed it, or if the failover is coordinated.
func TestFailovers(t *testing.T) {
	if !tally.Full() {
		t.Skip("needs -faults.full")
	}
	table := "| replicas | failover | `Replicas` | acknowledged | lost | loss detected | duplicated | unconfirmed | in doubt | not sent |\n" +
		"|---:|---|---:|---:|---:|---|---:|---:|---:|---:|\n"
	for replicas := 1; replicas <= 2; replicas++ {
		for _, f := range failovers {
			t.Run(fmt.Sprintf("%s/replicas=%d", f.name, replicas), func(t *testing.T) { table += f.measure(t, replicas) })
		}
	}
	fmt.Print(table)
}

// measure runs the failover while feeding one queue for each value of Replicas, and returns a table
// row for each queue.
func (f failover) measure(t *testing.T, replicas int) (rows string) {
	o, replace := f.prepare(t, testserver.StartNodes(t, replicas))
	var (
		clients []*redis.Client // one for each queue, because Stats sums a client's producers
		queues  []*queue
		callers sync.WaitGroup
	)
	feeding, stop := context.WithCancel(t.Context())
	defer func() {
		stop()
		for _, c := range clients {
			_ = c.Close()
			<-c.Done()
		}
		callers.Wait()
	}()
	for confirming := range replicas + 1 {
		c, err := redis.Open(t.Context(), o)
		require.NoError(t, err)
		options := redis.ProducerOptions{Replicas: confirming, Timeout: failoverTimeout}
		q := newBlockingList(t, c, fmt.Sprint("replicas-", confirming), options, failoverCallers, failoverPause)
		if f.lossless { // it pauses writes, and is over before large jobs fill the memory
			q.padding = bulkyPadding
		}
		clients, queues = append(clients, c), append(queues, q)
		q.feed(feeding, &callers, nil)
	}
	awaitProgress(t, queues, 1000*len(queues))
	primary := replace()
	awaitProgress(t, queues, 1000*len(queues))
	stop()
	callers.Wait()

	for confirming, q := range queues {
		_, err := q.shutdown(t.Context())
		_, reported := errors.AsType[*redis.LossError](err)
		if !reported {
			require.NoError(t, err)
		}
		n, first := q.judge(q.read(t, primary))
		assert.Equal(t, n.lost > 0, reported, "%s: %d jobs are lost, and Shutdown returns %v", q.name, n.lost, err)
		t.Logf("%s: %+v; first error: %v", q.name, n, first)
		assert.Zero(t, n.duplicated, "%s: duplicated jobs", q.name)
		assert.Zero(t, n.phantom, "%s: stored jobs that were reported as not added", q.name)
		assert.Zero(t, n.reordered, "%s: reordered jobs", q.name)
		if f.lossless || confirming == replicas {
			assert.Zero(t, n.lost, "%s: lost jobs", q.name)
		}
		detected := "-"
		switch losses := clients[confirming].Stats().Producers.Losses; {
		case n.lost == 0:
			assert.Zero(t, losses, "%s: the producer reported a loss that did not happen", q.name)
		case reported:
			detected = "yes"
		default:
			detected = "no"
		}
		rows += fmt.Sprintf("| %d | %s | %d | %d | %d | %s | %d | %d | %d | %d |\n",
			replicas, f.name, confirming, n.acked, n.lost, detected, n.duplicated, n.unconfirmed, n.maybe, n.notSent)
	}
	return rows
}
