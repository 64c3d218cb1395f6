package main

import (
	"context"
	"fmt"

	"github.com/fdengine/fullduplex/internal/ctxtime"
	"github.com/fdengine/fullduplex/jobs/internal/jobdtest"
)

func (r *run) killNode(ctx context.Context, f fault) error {
	return r.withNode(ctx, f, anyNode, func(n *jobdtest.Node) error {
		n.Process().Kill()
		ctxtime.Sleep(ctx, f.duration)
		return r.start(ctx, n)
	})
}

func (r *run) terminateNode(ctx context.Context, f fault) error {
	return r.withNode(ctx, f, anyNode, func(n *jobdtest.Node) error {
		if err := n.Process().Terminate(ctx); err != nil {
			return err
		}
		ctxtime.Sleep(ctx, f.duration)
		return r.start(ctx, n)
	})
}

func (r *run) pauseNode(ctx context.Context, f fault) error {
	return r.withNode(ctx, f, anyNode, func(n *jobdtest.Node) error { return pause(ctx, f, n.Process()) })
}

func pause(ctx context.Context, f fault, p jobdtest.Process) error {
	if err := p.Pause(); err != nil {
		return err
	}
	ctxtime.Sleep(ctx, f.duration)
	return p.Resume()
}

func (r *run) upgradeNode(ctx context.Context, f fault) error {
	released := func(n *jobdtest.Node) bool { return n.Binary != r.cluster.Binary }
	return r.withNode(ctx, f, released, func(n *jobdtest.Node) error {
		if err := n.Process().Terminate(ctx); err != nil {
			return err
		}
		n.Binary = r.cluster.Binary
		return r.start(ctx, n)
	})
}

// killAll kills every node. It must be alone in its round.
func (r *run) killAll(ctx context.Context, f fault) error {
	nodes := r.targets(ctx, f)
	r.log.Printf("%s: %v", f.name, nodes)
	kill(nodes)
	ctxtime.Sleep(ctx, f.duration)
	return r.start(ctx, nodes...)
}

func kill(nodes []*jobdtest.Node) {
	for _, n := range nodes {
		n.Process().Kill()
	}
}

// stopWorker gracefully stops and restarts a worker of single-try jobs. The stop must not use up
// any job's only try.
func (r *run) stopWorker(ctx context.Context, f fault) error {
	return r.withWorker(f, r.workers.once, func(w *worker) error {
		if err := w.process.Terminate(ctx); err != nil {
			return err
		}
		return w.start(ctx)
	})
}

func (r *run) killWorker(ctx context.Context, f fault) error {
	return r.withWorker(f, r.workers.retry, func(w *worker) error {
		w.process.Kill()
		ctxtime.Sleep(ctx, f.duration)
		return w.start(ctx)
	})
}

func (r *run) pauseWorker(ctx context.Context, f fault) error {
	return r.withWorker(f, r.workers.all(), func(w *worker) error { return pause(ctx, f, w.process) })
}

func (r *run) withWorker(f fault, candidates []*worker, do func(*worker) error) error {
	w := pick(f, candidates)
	w.claim.Lock()
	defer w.claim.Unlock()
	if !w.process.Running() {
		return fmt.Errorf("%s exited without a fault", w.name)
	}
	r.log.Printf("%s: %s", f.name, w.name)
	return do(w)
}
