package main

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"strings"

	"github.com/fdengine/fullduplex/jobs/internal/jobdtest"
)

// run is the state of one run of the backlog command.
type run struct {
	*jobdtest.Cluster
	members []*jobdtest.Node
	count   int   // number of jobs
	peak    int64 // highest RSS of any node so far, in bytes
}

// start launches nodes with jobd's default failover timeout and waits until all members are ready.
func (r *run) start(ctx context.Context, nodes ...*jobdtest.Node) error {
	for _, n := range nodes {
		if err := n.Launch(ctx, r.members, "--failover", "1s"); err != nil {
			return err
		}
	}
	for _, n := range r.members {
		// Retry, because copying the backlog to a node may take longer than jobdtest.Timeout.
		for err := n.AwaitReady(ctx); err != nil; err = n.AwaitReady(ctx) {
			if ctx.Err() != nil || errors.Is(err, jobdtest.ErrExited) {
				return err
			}
		}
	}
	return nil
}

// begin starts the cluster and checks that the disk can hold the backlog.
func (r *run) begin(ctx context.Context) error {
	if err := r.start(ctx, r.members...); err != nil {
		return err
	}
	metrics, err := r.members[0].Get("/metrics")
	if err != nil {
		return err
	}
	var free int64
	_, rest, _ := strings.Cut(metrics, `jobd_limit_current{limit="min-free"}`)
	if _, err := fmt.Sscan(rest, &free); err != nil {
		return fmt.Errorf("reading the free space: %w", err)
	}
	if need := 6*int64(r.count)*payloadSize + 1<<30; free < need {
		return fmt.Errorf("%d MB are free and %d needed: set TMPDIR, or lower -mb", free/1e6, need/1e6)
	}
	return nil
}

func (r *run) restart(ctx context.Context) error {
	for _, n := range r.members {
		n.Process().Kill()
	}
	return r.start(ctx, r.members...)
}

func (r *run) newest() *jobdtest.Node { return r.Nodes[len(r.Nodes)-1] }

func (r *run) addMember(ctx context.Context) error {
	r.members = r.Nodes
	return r.start(ctx, r.newest())
}

// electNewest restarts leaders until the new member leads, so that workers get its copy of the jobs.
func (r *run) electNewest(ctx context.Context) error {
	for range 20 {
		leader, err := r.AwaitVoters(ctx, r.members)
		if err != nil || leader == r.newest() {
			return err
		}
		if err := errors.Join(r.samplePeak(), leader.Process().Terminate(ctx)); err != nil {
			return err
		}
		if err := r.start(ctx, leader); err != nil {
			return err
		}
	}
	return errors.New("the new member never became the leader")
}

func (r *run) samplePeak() error {
	for _, n := range r.members {
		peak, err := n.Process().PeakRSS()
		if err != nil {
			return fmt.Errorf("%s may have exited: %w", n, err)
		}
		r.peak = max(r.peak, peak)
	}
	return nil
}

// largestDirectory returns the size in bytes of the largest data directory. It ignores files that
// are deleted during the walk.
func (r *run) largestDirectory() (largest int64) {
	for _, n := range r.members {
		var size int64
		_ = filepath.Walk(n.Dir, func(_ string, info fs.FileInfo, err error) error {
			if err == nil {
				size += info.Size()
			}
			return nil
		})
		largest = max(largest, size)
	}
	return largest
}

func (r *run) awaitReclaimed(ctx context.Context) error {
	return jobdtest.Await(ctx, "the disk space", func() error {
		if size := r.largestDirectory(); size > maxLeftover {
			return fmt.Errorf("a directory has %d MB: want at most %v", size/1e6, maxLeftover/1e6)
		}
		return nil
	})
}
