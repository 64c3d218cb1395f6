package jobdtest

import (
	"errors"
	"flag"
	"fmt"
	"io/fs"
	"math"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/jobs/internal/rules"
)

var (
	crashSeed   = flag.Uint64("crash.seed", 1, "seed for the choice of crash points")
	crashPoints = flag.Int("crash.points", 2, "crash points for each operation")
)

func TestNodeRestartsAfterCrashDuringFirstStart(t *testing.T) {
	t.Parallel()
	crashAtSeededPoints(t, func(f *fixture, crash crashFunc) {
		crash(f.launchSlowly())
		f.start(f.Nodes)
	})
}

func TestNodeRestartsAfterCrashDuringRestore(t *testing.T) {
	t.Parallel()
	source := newFixture(t, 1)
	source.start(source.Nodes)
	source.submit(20)
	file := filepath.Join(source.dir, "backup")
	source.jobd("backup", "--to", source.URL(), file)

	crashAtSeededPoints(t, func(f *fixture, crash crashFunc) {
		f.acked = slices.Clone(source.acked)
		crash(f.launchSlowly("--restore", file))
		// The repeated command either restores the backup or is refused because the first restore
		// completed.
		n := f.Nodes[0]
		require.NoError(f.t, n.Launch(f.ctx, f.Nodes, "--restore", file))
		if n.AwaitReady(f.ctx) != nil {
			require.NoError(f.t, n.Process().AwaitExit(f.ctx, 1))
		}
		f.start(f.Nodes)
	})
}

func TestNodeRestartsAfterCrashDuringMigration(t *testing.T) {
	t.Parallel()
	release := built(t, firstJobd)
	crashAtSeededPoints(t, func(f *fixture, crash crashFunc) {
		n := f.Nodes[0]
		n.Binary = release
		f.start(f.Nodes)
		f.submit(20)
		n.Process().Kill()
		n.Binary = f.Binary
		crash(f.launchSlowly())
		f.start(f.Nodes)
		require.NoError(f.t, AwaitVersion(f.ctx, f.Nodes, rules.Newest))
	})
}

func TestNodeRestartsAfterCrashDuringRecover(t *testing.T) {
	t.Parallel()
	crashAtSeededPoints(t, func(f *fixture, crash crashFunc) {
		n := f.start(f.Nodes)
		f.submit(20)
		n.Process().Kill()
		args := append(slowDisk(f.t), f.Binary, "recover", n.Dir)
		p := f.spawn("recover", exec.Command(args[0], args[1:]...))
		crash(p, func() error { return p.AwaitExit(f.ctx, 0) })
		f.start(f.Nodes)
	})
}

// crashFunc kills p at the crash point, or at the latest when awaitDone returns.
type crashFunc func(p Process, awaitDone func() error)

// crashAtSeededPoints first runs a single-node scenario to count the changes that it makes to the
// data directory. It then reruns the scenario with a crash after randomly chosen changes. The
// scenario must end by restarting the node.
func crashAtSeededPoints(t *testing.T, scenario func(*fixture, crashFunc)) {
	run := func(name string, limit int) (changes int) {
		t.Run(name, func(t *testing.T) {
			f := newFixture(t, 1)
			n := f.Nodes[0]
			scenario(f, func(p Process, awaitDone func() error) { changes = killAfter(t, p, n.Dir, limit, awaitDone) })
			f.requireIntact()
			require.NoError(t, n.Process().Terminate(f.ctx))
			require.NoError(t, fs.WalkDir(os.DirFS(n.Dir), ".", func(path string, _ fs.DirEntry, err error) error {
				require.Regexp(t, `^(\.|node|log|pebble(/[^/]+)?|snapshots(/\d+\.\w+\.state)?)$`, path, "leftover file")
				return err
			}))
		})
		return changes
	}
	total := run("after the last change", math.MaxInt)
	points := rand.New(rand.NewPCG(*crashSeed, 0)).Perm(total)
	for _, point := range points[:min(total, *crashPoints)] {
		run(fmt.Sprintf("after change %d of %d", point+1, total), point+1)
	}
}

// killAfter kills p once the number of changes to dir reaches limit, or when awaitDone returns. It
// returns the number of changes seen.
func killAfter(t *testing.T, p Process, dir string, limit int, awaitDone func() error) (changes int) {
	defer p.Kill()
	done := make(chan error, 1)
	go func() { done <- awaitDone() }()
	for last := fingerprint(dir); changes < limit; {
		select {
		case err := <-done:
			require.NoError(t, err)
			return changes
		case <-time.After(200 * time.Microsecond):
		}
		if now := fingerprint(dir); now != last {
			last = now
			changes++
		}
	}
	return changes
}

func fingerprint(dir string) string {
	var b strings.Builder
	_ = filepath.Walk(dir, func(path string, info fs.FileInfo, err error) error {
		if err == nil { // files may be deleted during the walk
			fmt.Fprintln(&b, path, info.Size(), info.ModTime())
		}
		return nil
	})
	return b.String()
}

// slowDisk returns a command prefix that makes a process pause before each sync, rename and
// removal, so that polling its directory sees the states between them.
func slowDisk(t *testing.T) []string {
	wrapper, err := strace("/^(f(data)?sync|rename.*|unlink.*)$", "delay_enter=4000")
	if err != nil {
		t.Log("crash points are coarser: ", err)
	}
	return wrapper
}

// launchSlowly launches the only node on a slow disk and returns the arguments for a crashFunc.
func (f *fixture) launchSlowly(flags ...string) (Process, func() error) {
	n := f.Nodes[0]
	n.Wrapper = slowDisk(f.t)
	require.NoError(f.t, n.Launch(f.ctx, f.Nodes, flags...))
	n.Wrapper = nil
	return n.Process(), func() error { return errors.Join(n.AwaitReady(f.ctx), AwaitVersion(f.ctx, f.Nodes, rules.Newest)) }
}
