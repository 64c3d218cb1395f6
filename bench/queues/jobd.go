package main

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"

	"github.com/fdengine/fullduplex/jobs"
	"github.com/fdengine/fullduplex/jobs/wire"
)

// jobd implements the system interface for a jobd cluster with default flags.
type jobd struct {
	binary string
	addrs  []string
	client *jobs.Client
}

func (s *jobd) nodeCommand(i int, dir string) ([]string, error) {
	return []string{s.binary, "--id", strconv.Itoa(i + 1), "--peers", strings.Join(s.addrs, ","), dir}, nil
}

func (s *jobd) connect(ctx context.Context) (err error) {
	if s.client, err = jobs.New(jobs.Options{Addrs: s.addrs}); err != nil {
		return err
	}
	stats, err := s.client.Stats(ctx)
	if err == nil && len(stats.Nodes) != nodeCount {
		err = fmt.Errorf("the cluster has %d voters", len(stats.Nodes))
	}
	return err
}

func (s *jobd) close() {
	if s.client != nil {
		_ = s.client.Close()
	}
}

func newJob(job int) jobs.Job {
	return jobs.Job{ID: strconv.Itoa(job), Queue: queueName, Payload: payload(job)}
}

func (s *jobd) submit(ctx context.Context, job int) error {
	_, err := s.client.Submit(ctx, newJob(job))
	return err
}

func (s *jobd) stream(ctx context.Context, first, end int) error {
	for _, err := range s.client.SubmitAll(ctx, func(yield func(jobs.Job) bool) {
		for job := first; job < end && ctx.Err() == nil && yield(newJob(job)); job++ {
		}
	}) {
		if err != nil {
			return err
		}
	}
	return ctx.Err()
}

func (s *jobd) work(ctx context.Context, count int, l *ledger) error {
	working, stop := context.WithCancel(ctx)
	defer stop()
	w := jobs.Worker{Options: jobs.Options{Addrs: s.addrs}, Queue: queueName, Parallel: parallel}
	w.Handle = func(_ context.Context, j *jobs.Record) ([]byte, error) {
		l.record(j.ID, j.Payload)
		if l.verified.Load() >= int64(count) {
			stop()
		}
		return nil, nil
	}
	stopped := make(chan error, 1)
	go func() { stopped <- w.Run(working) }()
	select {
	case err := <-stopped:
		return errors.Join(err, ctx.Err())
	case <-ctx.Done(): // do not wait for w.Run, which may never return if the cluster is down
		return ctx.Err()
	}
}

func (s *jobd) readRest(ctx context.Context, l *ledger) error {
	// Start with the number of jobs that the workers ran, and subtract one for each job that the
	// server lists as done. The result must be zero.
	unaccounted := l.verified.Load()
	for j, err := range s.client.All(ctx, jobs.Query{Count: wire.MaxCount, Full: true}) {
		switch {
		case err != nil:
			return err
		case j.State == wire.Done:
			unaccounted--
		default:
			l.record(j.ID, j.Payload)
		}
	}
	if unaccounted != 0 {
		return fmt.Errorf("%d jobs ran but are not listed as done", unaccounted)
	}
	return nil
}
