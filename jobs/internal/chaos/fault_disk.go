package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/fdengine/fullduplex/internal/ctxtime"
	"github.com/fdengine/fullduplex/jobs/internal/jobdtest"
)

func (r *run) wipeDisk(ctx context.Context, f fault) error {
	return r.degrade(ctx, func() error {
		return r.withNode(ctx, f, anyNode, func(n *jobdtest.Node) error { return r.replaceDisk(ctx, n) })
	})
}

func (r *run) replaceDisk(ctx context.Context, n *jobdtest.Node) error {
	if err := n.Wipe(); err != nil {
		return err
	}
	return r.start(ctx, n)
}

// damageDisk kills a node, damages one of its files and restarts it. The node must exit with code
// 1, and is then restarted with an empty directory. If the damage may have hit only unused bytes,
// the node is also allowed to keep running.
func (r *run) damageDisk(ctx context.Context, f fault) error {
	return r.degrade(ctx, func() error {
		return r.withNode(ctx, f, anyNode, func(n *jobdtest.Node) error {
			n.Process().Kill()
			fatal, err := r.damageFile(f, n.Dir)
			if err != nil {
				return err
			}
			if err := n.Launch(ctx, r.roster.members()); err != nil {
				return err
			}
			if err := n.AwaitReady(ctx); err == nil && fatal {
				return fmt.Errorf("%s did not notice the damage", n)
			} else if !errors.Is(err, jobdtest.ErrExited) {
				return err
			}
			if err := n.AwaitFailure(ctx, "damaged"); err != nil {
				return err
			}
			r.log.Printf("%s: %s exited: %s", f.name, n, strings.TrimSpace(n.Process().Output()))
			return r.replaceDisk(ctx, n)
		})
	})
}

// damageFile damages a random file of a data directory and reports whether the node certainly
// needed the lost bytes.
func (r *run) damageFile(f fault, dir string) (fatal bool, err error) {
	name, essential := filepath.Join(dir, pick(f, []string{"node", "log"})), true
	snapshots := snapshotFiles(dir)
	if f.rand.IntN(3) == 0 && len(snapshots) > 0 {
		name, essential = pick(f, snapshots), false // a later snapshot may supersede it
	} else if database, _ := filepath.Glob(filepath.Join(dir, "pebble", "*[0-9][0-9][0-9]*")); f.rand.IntN(3) > 0 && len(database) > 0 {
		name, essential = pick(f, database), false // the Pebble file may be obsolete
	}
	data, err := os.ReadFile(name)
	if err != nil {
		return false, err
	}
	how := pick(f, []string{"delete", "empty", "truncate", "flip bits in", "flip bits in"})
	if len(data) == 0 {
		how = "delete"
	}
	r.log.Printf("%s: %s %s", f.name, how, name)
	switch how {
	case "delete":
		return essential, os.Remove(name)
	case "empty":
		return essential, os.Truncate(name, 0)
	case "truncate":
		return false, os.Truncate(name, f.rand.Int64N(int64(len(data))))
	}
	for range 1 + len(data)>>22 { // one more flip per 4 MiB, as much of a large file may be unused
		data[f.rand.IntN(len(data))] ^= 1 << f.rand.IntN(8)
	}
	return false, os.WriteFile(name, data, 0o600)
}

// staleMajority builds a running majority in which every node lacks some acknowledged jobs. It
// consists of a minority that was down when the jobs were submitted, and one node whose disk was
// wiped since. If the wiped node votes, they elect a leader and the jobs are lost. The fault must
// be alone in its round.
func (r *run) staleMajority(ctx context.Context, f fault) error {
	leader, err := r.cluster.AwaitVoters(ctx, r.roster.members())
	if err != nil {
		return err
	}
	// Put the leader last, so that it is not one of the stale nodes. Any term that they win then
	// supersedes the leader's log.
	nodes := append(jobdtest.Without(r.targets(ctx, f), leader), leader)
	minority := (len(nodes) - 1) / 2
	stale := nodes[:minority]
	wiped := nodes[minority]
	intact := nodes[minority+1:]
	r.log.Printf("%s: stale=%v wiped=%s intact=%v", f.name, stale, wiped, intact)
	kill(stale)
	if err := r.load.submitBatch(ctx, backlogQueue, 20, smallPayload); err != nil {
		return err
	}
	kill(nodes)
	if err := errors.Join(r.start(ctx, stale...), r.replaceDisk(ctx, wiped)); err != nil {
		return err
	}
	ctxtime.Sleep(ctx, 10*jobdtest.Failover) // time for several elections
	return r.start(ctx, intact...)
}
