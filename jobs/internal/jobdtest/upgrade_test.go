package jobdtest

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/ctxtime"
	"github.com/fdengine/fullduplex/jobs/internal/rules"
	"github.com/fdengine/fullduplex/jobs/wire"
)

func TestUpgradeNodeByNodeUnderLoad(t *testing.T) {
	t.Parallel()
	release, jobsub := built(t, releasedJobd), built(t, releasedJobsub)
	f := newDirectFixture(t, 3)
	for _, n := range f.Nodes {
		n.Binary = release
	}
	f.start(f.Nodes)
	f.submit(20)
	load := startReleasedLoad(f, release, jobsub)
	load.awaitProgress()
	backup := filepath.Join(f.dir, "backup")
	f.jobd("backup", "--to", f.URL(), backup)

	restart := func(n *Node, binary string) {
		t.Log("restarting", n, "as", filepath.Base(binary))
		require.NoError(t, n.Process().Terminate(f.ctx))
		n.Binary = binary
		f.start(f.Nodes)
		load.awaitProgress()
		f.requireIntact()
		require.NoError(t, Await(f.ctx, "replication", func() error {
			return n.CheckMetric(`jobd_jobs_waiting{queue="kept"}`, len(f.acked))
		}))
	}
	for _, n := range f.Nodes {
		restart(n, f.Binary)
	}
	require.NoError(t, AwaitVersion(f.ctx, f.Nodes, rules.Newest))
	load.finish()

	// The backup from before the upgrade is still usable.
	f.wipe(f.Nodes...)
	f.start(f.Nodes, "--restore", backup)
	f.acked = f.acked[:20]
	f.requireIntact()
}

func TestAStoppedClusterOfTheFirstReleaseUpgrades(t *testing.T) {
	t.Parallel()
	f := newFixture(t, 3)
	for _, n := range f.Nodes {
		n.Binary = built(t, firstJobd)
	}
	f.start(f.Nodes)
	f.submit(20)

	for _, n := range f.Nodes {
		n.Process().Kill()
		n.Binary = f.Binary
	}

	// Clients have no fallbacks, so the version must not wait for the third member.
	for _, n := range f.Nodes[:2] {
		require.NoError(t, n.Start(f.ctx, f.Nodes))
	}
	require.NoError(t, AwaitVersion(f.ctx, f.Nodes[:2], rules.Oldest))

	f.start(f.Nodes)
	require.NoError(t, AwaitVersion(f.ctx, f.Nodes, rules.Newest))
	f.submit(20)
	f.requireIntact()
}

func TestAnEmptyNodeJoinsALeaderOfThePreviousRelease(t *testing.T) {
	t.Parallel()
	release := built(t, releasedJobd)
	f := newFixture(t, 3)
	old := f.Nodes[:2]
	for _, n := range old {
		n.Binary = release
	}
	f.start(old)
	f.submit(20)
	f.start(f.Nodes)
	require.NoError(t, AwaitVersion(f.ctx, f.Nodes[2:], rules.Newest))
	f.requireIntact()
	old[1].Process().Kill() // the quorum now depends on the new node
	f.requireIntact()
}

func TestSnapshotsTransferBetweenReleasesInBothDirections(t *testing.T) {
	t.Parallel()
	release := built(t, releasedJobd)
	f := newFixture(t, 3)
	old := f.Nodes[:2]
	for _, n := range old {
		n.Binary = release
	}
	// After a restore, the jobs exist only in the snapshot and not in any log.
	f.start(old[:1])
	f.submit(20)
	backup := filepath.Join(f.dir, "backup")
	f.jobd("backup", "--to", f.URL(), backup)
	f.wipe(old[0])
	f.start(old[:1], "--restore", backup)
	f.start(old)
	f.start(f.Nodes)
	f.requireIntact()

	// Upgrade one old node and wipe the other, which rejoins empty on the old release, as in a
	// rollback.
	require.NoError(t, old[0].Process().Terminate(f.ctx))
	old[0].Binary = f.Binary
	f.start(f.Nodes)
	f.wipe(old[1])
	f.requireIntact()
	f.start(f.Nodes)
	require.NoError(t, Await(f.ctx, "the snapshot", func() error {
		return old[1].CheckMetric(`jobd_jobs_waiting{queue="kept"}`, len(f.acked))
	}))
	old[1].Process().Kill()
	f.jobd("backup", old[1].Dir, backup)
	f.wipe(f.Nodes...)
	f.start(f.Nodes[2:], "--restore", backup)
	f.requireIntact()
}

// maxBacklog is how many jobs the input may be ahead of the worker. Without a limit, a slow machine
// would have more to drain, and drain it more slowly.
const maxBacklog = 100

// releasedLoad is a jobsub and a worker of the previous release.
type releasedLoad struct {
	*fixture
	submitter Process
	runs      string // file to which the worker appends the id of each job
	endInput  context.CancelFunc
	input     chan []string // receives the ids written to jobsub, once endInput is called
}

func startReleasedLoad(f *fixture, jobd, jobsub string) *releasedLoad {
	ctx, cancel := context.WithCancel(f.ctx)
	l := &releasedLoad{fixture: f, runs: filepath.Join(f.dir, "runs"), endInput: cancel, input: make(chan []string, 1)}
	require.NoError(f.t, os.WriteFile(l.runs, nil, 0o600))
	f.spawn("worker", exec.Command(jobd, "work", "--to", f.URL(), "--parallel", "4", "--lease", "2s",
		"--", "sh", "-c", `echo "$JOBD_ID" >>"$0"`, l.runs))
	cmd := exec.Command(jobsub, "submit", "--to", f.URL(), "--quiet", "--max-outage", Timeout.String(), "-")
	stdin, err := cmd.StdinPipe()
	require.NoError(f.t, err)
	l.submitter = f.spawn("jobsub", cmd)
	go func() {
		defer stdin.Close()
		var ids []string
		for ctxtime.Sleep(ctx, 20*time.Millisecond) {
			if runs, _ := os.ReadFile(l.runs); len(ids)-bytes.Count(runs, []byte("\n")) >= maxBacklog {
				continue
			}
			id := fmt.Sprint("load-", len(ids))
			fmt.Fprintf(stdin, "{\"id\":%q,\"payload\":1}\n", id)
			ids = append(ids, id)
		}
		l.input <- ids
	}()
	return l
}

func (l *releasedLoad) ran() []string {
	b, err := os.ReadFile(l.runs)
	require.NoError(l.t, err)
	return strings.Fields(string(b))
}

func (l *releasedLoad) awaitProgress() {
	want := len(l.ran()) + 10
	require.NoError(l.t, Await(l.ctx, "the worker", func() error {
		if got := len(l.ran()); got < want {
			return fmt.Errorf("%d runs, want %d", got, want)
		}
		return nil
	}))
}

// finish requires that every job of the input was accepted once, has run and is done.
func (l *releasedLoad) finish() {
	l.endInput()
	require.NoError(l.t, l.submitter.AwaitExit(l.ctx, 0))
	ids := <-l.input
	var done []string
	require.NoError(l.t, Await(l.ctx, "the queue to drain", func() error {
		all, err := l.List(l.ctx, wire.List{Queue: "default"})
		done = nil
		for _, j := range all {
			if j.State != wire.Done {
				return fmt.Errorf("%s is %s", j.ID, j.State)
			}
			done = append(done, j.ID)
		}
		return err
	}))
	require.ElementsMatch(l.t, ids, done)
	require.Subset(l.t, l.ran(), ids)
}
