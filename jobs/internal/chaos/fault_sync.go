package main

import (
	"context"
	"encoding/json"
	"errors"
	"os"
	"time"

	"github.com/fdengine/fullduplex/jobs/internal/chaos/faultdisk"
	"github.com/fdengine/fullduplex/jobs/internal/jobdtest"
)

// diskSource is added to package store, and diskPatch makes the store use it.
const diskSource = `package store

import "github.com/fdengine/fullduplex/jobs/internal/chaos/faultdisk"

var chaosDisk = faultdisk.New
`

var diskPatch = patch{"internal/store/store.go", "s.o.FS = vfs.Default", "s.o.FS = chaosDisk(o.Dir)"}

func order(n *jobdtest.Node, o faultdisk.Order) error {
	text, err := json.Marshal(o)
	if err != nil {
		return err
	}
	return jobdtest.ReplaceFile(faultdisk.ControlFile(n.Dir), text)
}

// withdraw removes an order. If the node has removed it first, it has taken effect.
func withdraw(n *jobdtest.Node) (executed bool) {
	return errors.Is(os.Remove(faultdisk.ControlFile(n.Dir)), os.ErrNotExist)
}

// awaitEffect withdraws an order when the node has exited, or after timeout: a node without a leader
// does not sync.
func awaitEffect(ctx context.Context, n *jobdtest.Node, timeout time.Duration) (executed bool) {
	for end := time.Now().Add(timeout); n.Process().Running() && time.Now().Before(end) && jobdtest.Sleep(ctx, 10*time.Millisecond); {
	}
	return withdraw(n)
}

// stallSyncs lasts twice as long as other faults, so that it sometimes exceeds a leader's limit.
func (r *run) stallSyncs(ctx context.Context, f fault) error {
	return r.withNode(ctx, f, anyNode, func(n *jobdtest.Node) error {
		defer withdraw(n)
		err := order(n, faultdisk.Order{Effect: faultdisk.Stall})
		jobdtest.Sleep(ctx, 2*f.duration)
		return err
	})
}

// failSync fails one sync. The node must exit, having acknowledged nothing that the sync lost.
func (r *run) failSync(ctx context.Context, f fault) error {
	return r.withNode(ctx, f, anyNode, func(n *jobdtest.Node) error {
		if err := order(n, faultdisk.Order{Effect: faultdisk.Fail, Skip: f.rand.IntN(8)}); err != nil {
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
		if err := order(n, o); err != nil {
			return err
		}
		if err := r.awaitPowerCut(ctx, f, n, 4*r.gap); err != nil {
			return err
		}
		jobdtest.Sleep(ctx, f.duration/2)
		return r.start(ctx, n)
	})
}

// awaitPowerCut kills the node itself if that does not reach the ordered sync in time.
func (r *run) awaitPowerCut(ctx context.Context, f fault, n *jobdtest.Node, timeout time.Duration) error {
	if awaitEffect(ctx, n, timeout) {
		return n.Process().AwaitExit(ctx, -1) // by a signal
	}
	r.log.Printf("%s: %s did not reach the sync, and is killed", f.name, n)
	n.Process().Kill()
	return nil
}
