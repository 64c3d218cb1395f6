package jobdtest

import (
	"context"
	"crypto/rand"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/jobs"
)

// Shutdown under load must not wait for Raft futures that never resolve.
func TestALoadedSingleNodeExitsOnSIGTERM(t *testing.T) {
	t.Parallel()
	f := newFixture(t, 1)
	n := f.start(f.Nodes)
	for round := range 8 {
		acked := f.underLoad(16, func() { require.NoError(t, n.Process().Terminate(f.ctx), "round %d", round) })
		f.start(f.Nodes)
		require.Subset(t, f.kept(), acked)
	}
}

// A node must not retry a failed sync: the kernel may drop the dirty pages and report success the
// next time.
func TestAFailedSyncStopsTheNode(t *testing.T) {
	t.Parallel()
	f := newFixture(t, 1)
	n := f.Nodes[0]
	var err error
	if n.Wrapper, err = strace("fdatasync", "error=EIO:when=60"); err != nil {
		t.Skip("cannot inject a failed sync: ", err)
	}
	f.start(f.Nodes)
	acked := f.underLoad(1, func() { require.NoError(t, n.Process().AwaitExit(f.ctx, 1)) })
	require.Contains(t, n.Process().Output(), "input/output error")

	n.Wrapper = nil
	f.start(f.Nodes)
	require.Subset(t, f.kept(), acked)
}

// strace returns a command prefix that injects a fault into the given system calls. The -D flag
// keeps the traced program a direct child of the test.
func strace(calls, fault string) ([]string, error) {
	args := []string{"strace", "-D", "-f", "--seccomp-bpf", "-o", os.DevNull, "-e", "trace=" + calls, "-e", "inject=" + calls + ":" + fault}
	if out, err := exec.Command(args[0], append(args[1:], "true")...).CombinedOutput(); err != nil || len(out) > 0 {
		return nil, fmt.Errorf("strace is unusable: %v %s", err, out)
	}
	return args, nil
}

// underLoad submits jobs on several connections and calls do after each has had a job acknowledged.
// It returns the ids of all acknowledged jobs.
func (f *fixture) underLoad(connections int, do func()) []string {
	ctx, cancel := context.WithCancel(f.ctx)
	defer cancel()
	var started, stopped sync.WaitGroup
	acked := make([][]string, connections)
	for i := range connections {
		client, err := jobs.New(f.Options())
		require.NoError(f.t, err)
		started.Add(1)
		stopped.Go(func() {
			defer client.Close()
			markStarted := sync.OnceFunc(started.Done)
			defer markStarted()
			for range 5000 {
				id := rand.Text()
				if _, err := client.Submit(ctx, keptJob(id)); err != nil {
					return
				}
				acked[i] = append(acked[i], id)
				markStarted()
			}
		})
	}
	started.Wait()
	do()
	cancel()
	stopped.Wait()
	for _, ids := range acked {
		require.NotEmpty(f.t, ids)
	}
	return slices.Concat(acked...)
}
