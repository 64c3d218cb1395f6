package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"

	"github.com/fdengine/fullduplex/internal/testrig/testserver"
	"github.com/fdengine/fullduplex/jobs/wire"
)

func TestMain(m *testing.M) {
	goleak.VerifyTestMain(m, goleak.Cleanup(func(code int) {
		_ = os.RemoveAll(binaryDir) // does nothing when it was never made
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
	name := filepath.Join(dir, "jobd")
	if out, err := exec.Command("go", "build", "-o", name, ".").CombinedOutput(); err != nil {
		return "", fmt.Errorf("%w: %s", err, out)
	}
	return name, nil
})

// nodes is a cluster of processes.
type nodes struct {
	t     testing.TB
	addrs []string
	all   []*testserver.Process
}

// startNodes returns when n nodes are a cluster.
func startNodes(t testing.TB, n int, failover time.Duration) *nodes {
	name, err := binary()
	require.NoError(t, err)
	return startNodesOf(t, name, n, failover)
}

// startNodesOf does so with another binary.
func startNodesOf(t testing.TB, name string, n int, failover time.Duration) *nodes {
	c := &nodes{t: t, addrs: testserver.FreeAddrs(t, n)}
	for i, addr := range c.addrs {
		c.all = append(c.all, testserver.Start(t, testserver.Spec{
			Binary: name,
			Args: func(p testserver.Place) []string {
				return []string{"--peers", strings.Join(c.addrs, ","), "--id", strconv.Itoa(i + 1), "--failover", failover.String(), filepath.Join(p.Dir, "data")}
			},
			Ready: func(ctx context.Context, _ testserver.Ask) error {
				conn, err := connect(addr)
				if err != nil {
					return err
				}
				defer conn.Close()
				_, err = conn.do(wire.Ping{})
				return err
			},
		}))
	}
	require.Eventually(t, func() bool {
		conn, err := connectPrimary(c.addrs)
		require.NoError(t, err)
		defer conn.Close()
		frame, err := conn.do(wire.GetStats{})
		if err != nil {
			return false
		}
		stats, err := wire.ReadStats(frame)
		return err == nil && len(stats.Nodes) == n
	}, time.Minute, 10*time.Millisecond)
	return c
}

// primary waits until there is one that is not except, and returns it.
func (c *nodes) primary(except ...*testserver.Process) *testserver.Process {
	for end := time.Now().Add(time.Minute); time.Now().Before(end); time.Sleep(5 * time.Millisecond) {
		for i, addr := range c.addrs {
			if slices.Contains(except, c.all[i]) {
				continue
			}
			if conn, err := connect(addr); err == nil {
				_, err = conn.do(wire.Hello{})
				_ = conn.Close()
				if err == nil {
					return c.all[i]
				}
			}
		}
	}
	var said []string
	for _, p := range c.all {
		said = append(said, p.Output())
	}
	require.Fail(c.t, "no primary", strings.Join(said, "\n"))
	return nil
}

// list reads all jobs from the primary.
func (c *nodes) list() (jobs []wire.Record) {
	for {
		conn, err := connectPrimary(c.addrs)
		require.NoError(c.t, err)
		jobs = nil
		for q := (wire.List{Count: wire.MaxCount}); ; {
			_ = conn.SetDeadline(time.Now().Add(10 * time.Second)) // for a page: there may be thousands
			frame, err := conn.do(q)
			if err != nil {
				break // another primary: from the beginning
			}
			p, err := wire.ReadPage(frame)
			require.NoError(c.t, err)
			jobs = append(jobs, p.Jobs...)
			if q.After = p.Next; p.Next == 0 {
				_ = conn.Close()
				return jobs
			}
		}
		_ = conn.Close()
	}
}

var errNoPrimary = errors.New("no primary")

// connectPrimary tries all addresses until one is the primary, for a minute.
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
