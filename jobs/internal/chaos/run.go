package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"github.com/fdengine/fullduplex/internal/ctxtime"
	"github.com/fdengine/fullduplex/jobs/internal/jobdtest"
	"github.com/fdengine/fullduplex/jobs/internal/rules"
	"github.com/fdengine/fullduplex/jobs/wire"
)

// run is the state of one chaos run. Its configuration and components are set before the first
// fault.
type run struct {
	options
	dir      string
	out      io.Writer
	log      *log.Logger // the fault history
	ledger   *ledger
	cluster  *jobdtest.Cluster
	roster   roster
	load     *load
	workers  *workers
	controls *controls

	injected      atomic.Int64
	slowestResume time.Duration // longest wait in requireService, whose calls never overlap

	// degraded is a lock that admits one disk fault or membership change at a time, so that a
	// majority of the voters always keeps its data. A fault takes it before claiming a node in the
	// roster.
	degraded sync.Mutex
}

// execute performs the chaos run. It returns the failures that the ledger does not record, such as
// a crash or a hang.
func (r *run) execute(ctx context.Context) error {
	history, err := os.Create(filepath.Join(r.dir, "faults.log"))
	if err != nil {
		return err
	}
	defer history.Close()
	r.log = log.New(history, "", log.Lmicroseconds)
	if r.verbose {
		r.log.SetOutput(io.MultiWriter(history, r.out))
	}
	current, first, err := r.build()
	if err != nil {
		return err
	}
	if r.cluster, err = jobdtest.NewTLSCluster(r.dir, current, maxMembers); err != nil {
		return err
	}
	defer r.cluster.Close()
	if err := r.bootstrap(ctx, first); err != nil {
		return err
	}
	r.workers = newWorkers(r.cluster, r.ledger, r.dir)
	defer r.workers.kill()
	if err := r.workers.start(ctx); err != nil {
		return err
	}
	r.load = startLoad(ctx, r.cluster, r.ledger)
	r.controls = startControls(ctx, r.load)
	defer r.controls.cancel()
	err = r.runRounds(ctx, schedule(r.options, first != current))
	return errors.Join(err, r.load.stop(), r.controls.stopLoad(), r.finish(ctx))
}

// build returns the paths of the jobd under test and of the release that the cluster starts with.
func (r *run) build() (current, first string, err error) {
	files, err := overlay(r.revert)
	if err != nil {
		return "", "", err
	}
	if current, err = jobdtest.Build(r.dir, files); err != nil {
		return "", "", err
	}
	first, err = jobdtest.BuildRelease(r.dir, jobdtest.Release, "jobd")
	if errors.Is(err, jobdtest.ErrNoHistory) {
		fmt.Fprintln(r.out, "skipping mixed versions:", err)
		return current, current, nil
	}
	return current, first, err
}

func (r *run) bootstrap(ctx context.Context, binary string) error {
	for _, n := range r.cluster.Nodes {
		n.Wrapper = []string{"env", clockVariable + "=" + clockFile(n)}
	}
	founders := r.cluster.Nodes[:minMembers]
	for _, n := range founders {
		n.Binary = binary
		r.roster.add(n)
	}
	if err := r.start(ctx, founders...); err != nil {
		return err
	}
	_, err := r.cluster.AwaitVoters(ctx, founders)
	return err
}

// runRounds runs the rounds in order and stops at the first failure.
func (r *run) runRounds(ctx context.Context, rounds []round) error {
	began := time.Now()
	if err := r.load.forceSnapshot(ctx, r.cluster.Nodes[0]); err != nil {
		return err
	}
	for i, faults := range rounds {
		if err := r.runRound(ctx, faults); err != nil {
			return err
		}
		if err := r.requireService(ctx); err != nil {
			return err
		}
		if err := r.audit(ctx); err != nil {
			return err
		}
		v := r.ledger.verdict()
		if len(v.counts) > 0 {
			break
		}
		if err := r.awaitHealthy(ctx); err != nil {
			return fmt.Errorf("the healed cluster did not recover: %w", err)
		}
		fmt.Fprintf(r.out, "round %d of %d after %v: faults=%d acked=%d members=%d slowest_resume=%v\n",
			i+1, len(rounds), time.Since(began).Round(time.Second), r.injected.Load(), v.acked, len(r.roster.members()),
			r.slowestResume.Round(100*time.Millisecond))
	}
	return nil
}

// runRound injects the faults of a round and waits until all are repaired. The first error cancels the
// round.
func (r *run) runRound(ctx context.Context, faults round) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	var wg sync.WaitGroup
	for _, f := range faults {
		if !ctxtime.Sleep(ctx, f.delay) {
			break
		}
		wg.Go(func() {
			if err := f.inject(r, ctx, f); err != nil {
				cancel(fmt.Errorf("%s: %w", f.name, err))
				return
			}
			r.injected.Add(1)
			r.log.Printf("%s: over", f.name)
		})
	}
	wg.Wait()
	return context.Cause(ctx)
}

// awaitHealthy waits until every member is a ready voter at the newest version and a new job is accepted.
func (r *run) awaitHealthy(ctx context.Context) error {
	members := r.roster.members()
	for _, n := range members {
		if err := n.AwaitReady(ctx); err != nil {
			return err
		}
	}
	if _, err := r.cluster.AwaitVoters(ctx, members); err != nil {
		return err
	}
	if err := jobdtest.AwaitVersion(ctx, members, rules.Newest); err != nil {
		return err
	}
	return r.load.submitBatch(ctx, backlogQueue, 1, smallPayload)
}

func (r *run) audit(ctx context.Context) error {
	began := time.Now()
	listing, err := r.cluster.List(ctx, wire.List{})
	if err != nil {
		return err
	}
	if err := r.workers.collect(); err != nil {
		return err
	}
	r.ledger.audit(listing, began, time.Now().Add(2*maxSkew-wire.Keep))
	return nil
}

// finish drains the queues and makes the final checks.
func (r *run) finish(ctx context.Context) error {
	if err := r.audit(ctx); err != nil {
		return err
	}
	r.workers.consume(ctx, backlogQueue, 32)
	err := jobdtest.Await(ctx, "the queues to drain", func() error {
		ctx, cancel := context.WithTimeout(ctx, jobdtest.Timeout)
		defer cancel()
		stats, err := r.cluster.Client.Stats(ctx)
		for _, q := range stats.Queues {
			if q.Waiting+q.Delayed+q.Running > 0 {
				return fmt.Errorf("%s has %d waiting, %d delayed and %d running jobs", q.Name, q.Waiting, q.Delayed, q.Running)
			}
		}
		return err
	})
	err = errors.Join(err, r.workers.stop(ctx), r.controls.stopWorkers(), r.audit(ctx))
	r.ledger.auditRuns()
	for _, n := range r.roster.members() {
		err = errors.Join(err, n.Process().Terminate(ctx))
	}
	return err
}
