package main

import (
	"context"
	"encoding/json"
	"errors"
	"os"
	"time"

	"github.com/fdengine/fullduplex/internal/ctxtime"
	"github.com/fdengine/fullduplex/jobs/internal/chaos/faultdisk"
	"github.com/fdengine/fullduplex/jobs/internal/jobdtest"
)

// diskSource is a source file that the chaos build adds to package store. With diskPatch, it makes
// the store use the fault-injecting file system.
const diskSource = `package store

import "github.com/fdengine/fullduplex/jobs/internal/chaos/faultdisk"

var chaosDisk = faultdisk.New
`

var diskPatch = patch{"internal/store/store.go", "s.o.FS = vfs.Default", "s.o.FS = chaosDisk(o.Dir)"}

func armDiskFault(n *jobdtest.Node, o faultdisk.Order) error {
	text, err := json.Marshal(o)
	if err != nil {
		return err
	}
	return jobdtest.ReplaceFile(faultdisk.ControlFile(n.Dir), text)
}

// disarmDiskFault removes n's disk fault control file. It reports whether the node had already removed it,
// which means that the fault was triggered.
func disarmDiskFault(n *jobdtest.Node) (executed bool) {
	return errors.Is(os.Remove(faultdisk.ControlFile(n.Dir)), os.ErrNotExist)
}

// awaitEffect waits until n exits or timeout passes, then disarms the disk fault and reports
// whether it was triggered. The timeout is needed because a node without a leader does not sync.
func awaitEffect(ctx context.Context, n *jobdtest.Node, timeout time.Duration) (executed bool) {
	for end := time.Now().Add(timeout); n.Process().Running() && time.Now().Before(end) && ctxtime.Sleep(ctx, 10*time.Millisecond); {
	}
	return disarmDiskFault(n)
}

// stallSyncs makes a node's syncs hang. It lasts twice as long as other faults, so that a stalled
// leader sometimes has to step down.
func (r *run) stallSyncs(ctx context.Context, f fault) error {
	return r.withNode(ctx, f, anyNode, func(n *jobdtest.Node) error {
		defer disarmDiskFault(n)
		err := armDiskFault(n, faultdisk.Order{Effect: faultdisk.Stall})
		ctxtime.Sleep(ctx, 2*f.duration)
		return err
	})
}

// failSync fails one sync. The node must exit, having acknowledged nothing that the sync lost.
func (r *run) failSync(ctx context.Context, f fault) error {
	return r.withNode(ctx, f, anyNode, func(n *jobdtest.Node) error {
		if err := armDiskFault(n, faultdisk.Order{Effect: faultdisk.Fail, Skip: f.rand.IntN(8)}); err != nil {
			return err
		}
		if !awaitEffect(ctx, n, 4*r.gap) {
			r.log.Printf("%s: %s did not reach the sync", f.name, n)
			return nil
		}
		if err := n.AwaitFailure(ctx, "write failed"); err != nil {
			return err
		}
		return r.start(ctx, n)
	})
}

func (r *run) cutPower(ctx context.Context, f fault) error {
	return r.withNode(ctx, f, anyNode, func(n *jobdtest.Node) error {
		o := faultdisk.Order{Effect: faultdisk.PowerCut, Skip: f.rand.IntN(8), Seed: f.rand.Uint64N(3)}
		if err := armDiskFault(n, o); err != nil {
			return err
		}
		if err := r.awaitPowerCut(ctx, f, n, 4*r.gap); err != nil {
			return err
		}
		ctxtime.Sleep(ctx, f.duration/2)
		return r.start(ctx, n)
	})
}

// awaitPowerCut waits for an armed power cut to kill n. If n does not reach the chosen sync within
// timeout, awaitPowerCut kills it directly.
func (r *run) awaitPowerCut(ctx context.Context, f fault, n *jobdtest.Node, timeout time.Duration) error {
	if awaitEffect(ctx, n, timeout) {
		return n.Process().AwaitExit(ctx, -1) // -1 means killed by a signal
	}
	r.log.Printf("%s: %s did not reach the sync, and is killed", f.name, n)
	n.Process().Kill()
	return nil
}
