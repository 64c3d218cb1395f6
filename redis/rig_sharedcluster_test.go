package redis

import (
	"os"
	"slices"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/testserver"
)

// commonCluster is started by the first test that borrows it, and stopped by TestMain.
var commonCluster struct {
	sync.Mutex // held by the test that has the cluster
	owner      lastingTB
	nodes      *testserver.Cluster
}

// lastingTB reports to the current test, but keeps its directories and cleanups until release.
type lastingTB struct {
	testing.TB
	cleanups []func()
}

func (l *lastingTB) Cleanup(f func()) { l.cleanups = append(l.cleanups, f) }

func (l *lastingTB) TempDir() string {
	dir, err := os.MkdirTemp("", "cluster")
	require.NoError(l.TB, err)
	l.Cleanup(func() { _ = os.RemoveAll(dir) })
	return dir
}

func (l *lastingTB) release() {
	for _, f := range slices.Backward(l.cleanups) {
		f()
	}
	l.cleanups = nil
}

// BorrowCluster lends the test an empty cluster, which saves the start of six servers. The test must
// not be parallel, and must leave the nodes, their slots and their settings as they are. The function
// is exported for package redis_test.
func BorrowCluster(t *testing.T) *testserver.Cluster {
	t.Helper()
	c := &commonCluster
	require.True(t, c.TryLock(), "another test has the cluster")
	t.Cleanup(func() {
		defer c.Unlock()
		if t.Failed() { // the test may have left a node paused
			c.owner.release()
			c.nodes = nil
		}
	})

	c.owner.TB = t
	if c.nodes == nil {
		c.nodes = testserver.StartCluster(&c.owner, "--cluster-node-timeout", "600000")
	}
	for _, master := range c.nodes.Nodes[:3] {
		master.Text("FLUSHALL")
		master.Text("SCRIPT", "FLUSH")
	}
	return c.nodes
}

// borrowClusterWithClient is like startCluster, but uses BorrowCluster.
func borrowClusterWithClient(t *testing.T) (*testserver.Cluster, *Client) {
	t.Helper()
	skipOnCluster(t, ownTopology)
	nodes := BorrowCluster(t)
	return nodes, connectCluster(t, Options{Addrs: nodes.Addrs()[:1]})
}
