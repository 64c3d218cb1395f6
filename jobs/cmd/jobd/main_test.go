package main

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"

	"github.com/fdengine/fullduplex/internal/testrig/testserver"
	"github.com/fdengine/fullduplex/jobs/internal/jobdtest"
	"github.com/fdengine/fullduplex/jobs/wire"
)

func TestMain(m *testing.M) {
	goleak.VerifyTestMain(m, goleak.Cleanup(func(code int) {
		_ = os.RemoveAll(binaryDir) // a no-op if no test built the binary
		os.Exit(code)
	}))
}

var binaryDir string

// binary builds jobd once for all tests.
var binary = sync.OnceValues(func() (string, error) {
	dir, err := os.MkdirTemp("", "jobd")
	if err != nil {
		return "", err
	}
	binaryDir = dir
	return jobdtest.Build(dir, nil)
})

// daemon is a jobd process that is killed when its test ends.
type daemon struct {
	jobdtest.Process
	t testing.TB
}

func jobdCommand(t testing.TB, args ...string) *exec.Cmd {
	name, err := binary()
	require.NoError(t, err)
	return exec.Command(name, args...)
}

func spawn(t testing.TB, cmd *exec.Cmd) daemon {
	p, err := jobdtest.Start(cmd, filepath.Join(t.TempDir(), "log"))
	require.NoError(t, err)
	t.Cleanup(p.Kill)
	return daemon{p, t}
}

func startJobd(t testing.TB, args ...string) daemon { return spawn(t, jobdCommand(t, args...)) }

func (d daemon) exitCode() int {
	code, err := d.Wait(d.t.Context())
	require.NoError(d.t, err, d.Output())
	return code
}

func (d daemon) awaitLog(text string) {
	require.NoError(d.t, d.AwaitOutput(d.t.Context(), text))
}

// nodes is a cluster of jobd processes. Its methods fail the test on error.
type nodes struct {
	*jobdtest.Cluster
	t        testing.TB
	addrs    []string
	failover time.Duration
}

// startNodes starts n nodes and waits until they have formed a cluster.
func startNodes(t testing.TB, n int, failover time.Duration) *nodes {
	testserver.SkipIfShort(t)
	name, err := binary()
	require.NoError(t, err)
	return startNodesOf(t, name, n, failover)
}

// startNodesOf is like startNodes, but runs the jobd binary at the path name.
func startNodesOf(t testing.TB, name string, n int, failover time.Duration) *nodes {
	cluster, err := jobdtest.NewDirectCluster(t.TempDir(), name, n)
	require.NoError(t, err)
	t.Cleanup(cluster.Close)
	c := &nodes{Cluster: cluster, t: t, addrs: jobdtest.Addrs(cluster.Nodes), failover: failover}
	c.restart(c.Nodes...)
	_, err = c.AwaitVoters(t.Context(), c.Nodes)
	require.NoError(t, err)
	return c
}

// restart starts the given nodes and waits until they answer. It first kills a node that is still
// running.
func (c *nodes) restart(nodes ...*jobdtest.Node) {
	for _, n := range nodes {
		n.Process().Kill()
		require.NoError(c.t, n.Start(c.t.Context(), c.Nodes, "--failover", c.failover.String()))
	}
}

// primary waits until a node that is not in except is the primary, and returns that node.
func (c *nodes) primary(except ...*jobdtest.Node) *jobdtest.Node {
	candidates := slices.DeleteFunc(slices.Clone(c.Nodes), func(n *jobdtest.Node) bool { return slices.Contains(except, n) })
	conn, err := connectPrimary(jobdtest.Addrs(candidates))
	if err != nil {
		for _, n := range c.Nodes {
			c.t.Log(n.Process().Output())
		}
		c.t.Fatal(err)
	}
	defer conn.Close()
	return c.Nodes[slices.Index(c.addrs, conn.RemoteAddr().String())]
}

// list reads all jobs from the primary.
func (c *nodes) list() (jobs []wire.Record) {
	for {
		conn, err := connectPrimary(c.addrs)
		require.NoError(c.t, err)
		jobs = nil
		for q := (wire.List{Count: wire.MaxCount}); ; {
			_ = conn.SetDeadline(time.Now().Add(10 * time.Second)) // the deadline is per page, since there may be thousands of pages
			frame, err := conn.do(q)
			if err != nil {
				break // the primary may have changed; reconnect and start over
			}
			p, err := wire.ReadPage(frame)
			require.NoError(c.t, err)
			jobs = append(jobs, p.Jobs...)
			q.After = p.Next
			if p.Next == 0 {
				_ = conn.Close()
				return jobs
			}
		}
		_ = conn.Close()
	}
}

var errNoPrimary = errors.New("no primary")

// connectPrimary tries addrs in turn for up to a minute and returns a connection to the primary.
func connectPrimary(addrs []string) (*client, error) {
	for end := time.Now().Add(time.Minute); time.Now().Before(end); time.Sleep(2 * time.Millisecond) {
		for _, addr := range addrs {
			conn, err := connect(addr)
			if err != nil {
				continue
			}
			if _, err := conn.do(wire.Hello{}); err == nil {
				return conn, nil
			}
			_ = conn.Close()
		}
	}
	return nil, errNoPrimary
}
