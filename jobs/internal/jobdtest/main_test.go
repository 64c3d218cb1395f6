package jobdtest

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"

	"github.com/fdengine/fullduplex/jobs/wire"
)

var (
	binaryDir      string
	currentJobd    = sync.OnceValues(func() (string, error) { return Build(binaryDir, nil) })
	releasedJobd   = sync.OnceValues(func() (string, error) { return BuildRelease(binaryDir, Release, "jobd") })
	firstJobd      = sync.OnceValues(func() (string, error) { return BuildRelease(binaryDir, FirstRelease, "jobd") })
	releasedJobsub = sync.OnceValues(func() (string, error) { return BuildRelease(binaryDir, Release, "jobsub") })
)

func TestMain(m *testing.M) {
	var err error
	if binaryDir, err = os.MkdirTemp("", "jobdtest"); err != nil {
		panic(err)
	}
	goleak.VerifyTestMain(m, goleak.Cleanup(func(code int) {
		_ = os.RemoveAll(binaryDir)
		os.Exit(code)
	}))
}

// built calls build and returns the binary's path. It skips the test if the system or the git
// history does not support it.
func built(t *testing.T, build func() (string, error)) string {
	t.Helper()
	if err := Supported(); err != nil {
		t.Skip(err)
	}
	name, err := build()
	if errors.Is(err, ErrNoHistory) {
		t.Skip(err)
	}
	require.NoError(t, err)
	return name
}

// fixture is a cluster whose methods fail the test on error.
type fixture struct {
	*Cluster
	t     *testing.T
	ctx   context.Context
	dir   string
	acked []string // ids of the acknowledged jobs in the queue "kept", which has no worker
}

func newFixture(t *testing.T, size int) *fixture { return fixtureOf(t, NewCluster, size) }

// newDirectFixture is for tests whose workers need a steady leader. The relays run in the test's
// process, so a pause of that process would partition the cluster.
func newDirectFixture(t *testing.T, size int) *fixture { return fixtureOf(t, NewDirectCluster, size) }

func fixtureOf(t *testing.T, prepare func(dir, binary string, size int) (*Cluster, error), size int) *fixture {
	return fixtureWith(t, built(t, currentJobd), prepare, size)
}

func fixtureWith(t *testing.T, jobd string, prepare func(dir, binary string, size int) (*Cluster, error), size int) *fixture {
	dir := t.TempDir()
	c, err := prepare(dir, jobd, size)
	require.NoError(t, err)
	ctx, cancel := context.WithTimeout(t.Context(), 3*Timeout)
	t.Cleanup(func() {
		cancel()
		c.Close()
		if !t.Failed() {
			return
		}
		logs, _ := filepath.Glob(filepath.Join(dir, "*.log"))
		for _, name := range logs {
			b, _ := os.ReadFile(name)
			t.Logf("%s:\n%s", filepath.Base(name), b[max(0, len(b)-8<<10):])
		}
	})
	return &fixture{Cluster: c, t: t, ctx: ctx, dir: dir}
}

// start starts those of members that are not running, and returns the leader once all are ready.
func (f *fixture) start(members []*Node, flags ...string) *Node {
	f.t.Helper()
	for _, n := range members {
		if !n.Process().Running() {
			require.NoError(f.t, n.Start(f.ctx, members, flags...))
		}
	}
	for _, n := range members {
		if n.Binary == f.Binary { // FirstRelease has no /readyz
			require.NoError(f.t, n.AwaitReady(f.ctx))
		}
	}
	return f.leader(members)
}

func (f *fixture) leader(voters []*Node) *Node {
	f.t.Helper()
	leader, err := f.AwaitVoters(f.ctx, voters)
	require.NoError(f.t, err)
	return leader
}

func (f *fixture) wipe(nodes ...*Node) {
	f.t.Helper()
	for _, n := range nodes {
		require.NoError(f.t, n.Wipe())
	}
}

func (f *fixture) spawn(name string, cmd *exec.Cmd) Process {
	f.t.Helper()
	p, err := Start(cmd, filepath.Join(f.dir, name+".log"))
	require.NoError(f.t, err)
	f.t.Cleanup(p.Kill)
	return p
}

func (f *fixture) jobd(args ...string) string {
	f.t.Helper()
	out, err := f.Command(f.ctx, args...)
	require.NoError(f.t, err)
	return out
}

// jobdFails runs a jobd command, requires exit code 1 and returns the standard output.
func (f *fixture) jobdFails(args ...string) string {
	f.t.Helper()
	out, err := f.Command(f.ctx, args...)
	var exit *exec.ExitError
	require.ErrorAs(f.t, err, &exit, out)
	require.Equal(f.t, 1, exit.ExitCode(), err)
	return out
}

// awaitMember waits until jobd member list shows n in the given state.
func (f *fixture) awaitMember(n *Node, state string) (member Member) {
	f.t.Helper()
	require.NoError(f.t, Await(f.ctx, n.Name+" to be "+state, func() error {
		members, err := f.Members(f.ctx)
		for _, member = range members {
			if member.Addr == n.Addr && member.State == state {
				return nil
			}
		}
		return errors.Join(err, fmt.Errorf("the members are %v", members))
	}))
	return member
}

func keptJob(id string) wire.Job {
	return wire.Job{ID: id, Queue: "kept", Payload: []byte("payload of " + id)}
}

func (f *fixture) submit(count int) {
	f.t.Helper()
	for range count {
		id := fmt.Sprint("job-", len(f.acked))
		_, err := f.Client.Submit(f.ctx, keptJob(id))
		require.NoError(f.t, err)
		f.acked = append(f.acked, id)
	}
}

// kept returns the ids in the queue "kept" and checks their payloads.
func (f *fixture) kept() (ids []string) {
	f.t.Helper()
	all, err := f.List(f.ctx, wire.List{Queue: "kept", Full: true})
	require.NoError(f.t, err)
	for _, j := range all {
		require.Equal(f.t, keptJob(j.ID).Payload, j.Payload)
		ids = append(ids, j.ID)
	}
	return ids
}

// requireIntact requires that the cluster has exactly the acknowledged jobs and accepts another.
func (f *fixture) requireIntact() {
	f.t.Helper()
	require.Equal(f.t, f.acked, f.kept())
	f.submit(1)
}

// nextToken leases a new job and returns its fencing token.
func (f *fixture) nextToken() uint64 {
	f.t.Helper()
	_, err := f.Client.Submit(f.ctx, wire.Job{Queue: "tokens"})
	require.NoError(f.t, err)
	leased, err := f.Client.Lease(f.ctx, wire.Lease{Queue: "tokens", Worker: "test", Count: 1, For: time.Hour})
	require.NoError(f.t, err)
	require.Len(f.t, leased, 1)
	return leased[0].Token
}
