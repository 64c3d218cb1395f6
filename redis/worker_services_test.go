package redis

import (
	"bytes"
	"context"
	"fmt"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/cluster"
	"github.com/fdengine/fullduplex/internal/testrig/relay"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
)

// rewriteRequests starts a relay that replaces text in requests while active is true.
func rewriteRequests(t *testing.T, addr, text, with string) (front string, active *atomic.Bool) {
	skipOnCluster(t, "it uses a relay")
	active = new(atomic.Bool)
	active.Store(true)
	return relay.Start(t, addr, relay.Options{OnLink: func(l *relay.Link) {
		l.SetFilter(relay.Requests, func(_ context.Context, data []byte) []byte {
			if active.Load() {
				return bytes.ReplaceAll(data, []byte(text), []byte(with))
			}
			return data
		})
	}}).Addr(), active
}

func TestWorkerWaitsOutALimitAfterItsFirstJob(t *testing.T) {
	s, admin := withJobs(t, 1)
	front, refusing := rewriteRequests(t, s.Addr(), "XREADGROUP", "XREADLIMIT")
	require.ErrorContains(t, errorOfWorker(workerOf(connect(t, Options{Addr: front}), finishJob)), "ERR")
	refusing.Store(false)
	c, log := workerClient(t, front)
	ended := make(chan error, 1)
	go func() { ended <- errorOfWorker(workerOf(c, finishJob)) }()
	awaitEntries(t, s, "jobs", 0)
	refusing.Store(true)
	awaitWorkerLog(t, log, "cannot reserve")
	refusing.Store(false)
	addJobs(t, admin, 1, 1)
	awaitEntries(t, s, "jobs", 0)
	s.Text("ACL", "SETUSER", "default", "-xreadgroup")
	require.ErrorContains(t, <-ended, "NOPERM")
}

// Dragonfly reads IDLE as TIME.
func TestConsumerTouchesWhereIdleIsATime(t *testing.T) {
	s, admin := withJobs(t, 1)
	front, _ := rewriteRequests(t, s.Addr(), "IDLE", "TIME")
	job := reserveJob(t, consume(t, connect(t, Options{Addr: front}), "me", batchOf(1)))
	require.NoError(t, job.Touch(bg))
	require.Less(t, pendingEntry(t, admin, job.ID).Idle, time.Hour)
}

func TestWorkerBehindAShardedEndpoint(t *testing.T) {
	skipOnCluster(t, "its client must see one server")
	t.Parallel()
	s := testserver.StartRedis(t, testserver.RedisOptions{Cluster: true})
	c, log := workerClient(t, s.Addr())
	addJobs(t, c, 0, 10)
	w := workerOf(c, rejectJob)
	w.Parallel, w.DeadStream = 4, ""
	stop := runWorker(t, w)
	awaitEntries(t, s, deadJobs, 10)
	stop()
	awaitWorkerLog(t, log, "is sharded")
	require.Equal(t, 1, strings.Count(log.text(), "is sharded"))

	addJobs(t, c, 0, 1)
	w.DeadStream = "jobs:dead"
	require.ErrorContains(t, errorOfWorker(w), "CROSSSLOT")
}

// beginMovingJobs moves the stream to another primary. Its slot migrates until finish is called.
func beginMovingJobs(t *testing.T, servers *testserver.Cluster) (to *testserver.Redis, finish func()) {
	slot := int(cluster.Slot([]byte("jobs")))
	from, to := servers.Master(slot), servers.Master(0)
	host, port, err := net.SplitHostPort(to.Addr())
	require.NoError(t, err)
	to.Text("CLUSTER", "SETSLOT", fmt.Sprint(slot), "IMPORTING", from.Text("CLUSTER", "MYID"))
	from.Text("CLUSTER", "SETSLOT", fmt.Sprint(slot), "MIGRATING", to.Text("CLUSTER", "MYID"))
	from.Text("MIGRATE", host, port, "jobs", "0", "60000")
	return to, func() {
		for _, key := range rowsOf(t, from, "CLUSTER", "GETKEYSINSLOT", fmt.Sprint(slot), "10") {
			from.Text("MIGRATE", host, port, fmt.Sprint(key), "0", "60000")
		}
		for _, node := range []*testserver.Redis{to, from} {
			node.Text("CLUSTER", "SETSLOT", fmt.Sprint(slot), "NODE", to.Text("CLUSTER", "MYID"))
		}
	}
}

func TestWorkerWaitsOutRedirectsOnlyInACluster(t *testing.T) {
	skipOnCluster(t, "it starts its own cluster")
	t.Parallel()
	servers := testserver.StartCluster(t)
	require.ErrorContains(t, errorOfWorker(workerOf(connect(t, Options{Addr: servers.Master(0).Addr()}), finishJob)), "MOVED")
	for _, node := range servers.Nodes {
		node.Text("ACL", "SETUSER", "app", "on", ">secret", "~*", "+@all", "-asking")
	}
	var log lockedBuffer
	o := logTo(&log)
	o.Username, o.Password = "app", "secret"
	o.Addrs = servers.Addrs()
	c, err := Open(bg, o)
	require.NoError(t, err)
	t.Cleanup(func() { _ = c.Close(); <-c.Done() })
	finishJobs := holdTwoJobs(t, c)
	to, finishMove := beginMovingJobs(t, servers)
	finishJobs()
	awaitWorkerLog(t, &log, "cannot reserve")
	awaitWorkerLog(t, &log, "the outcome of a job")
	finishMove()
	awaitEntries(t, to, "jobs", 0)
}
