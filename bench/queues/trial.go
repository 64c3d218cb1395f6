package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"github.com/fdengine/fullduplex/internal/testrig/ports"
)

const (
	parallel  = 64 // number of synchronous submitters, and of workers
	queueName = "q"
)

// system is a queue under test. Jobs are identified by number.
type system interface {
	// nodeCommand returns the command line of node i, which keeps its data in dir.
	nodeCommand(i int, dir string) ([]string, error)
	// connect makes one attempt to reach a complete cluster.
	connect(ctx context.Context) error
	close()
	submit(ctx context.Context, job int) error
	// stream submits the jobs numbered first to end-1, pipelined.
	stream(ctx context.Context, first, end int) error
	// work runs at least count jobs and waits until their completions are confirmed.
	work(ctx context.Context, count int, l *ledger) error
	// readRest reads back the jobs that the work method did not run, and records them in l.
	readRest(ctx context.Context, l *ledger) error
}

// result holds the measurements of one trial. Rates are in thousand jobs per second.
type result struct {
	Waiting, Streamed, Workers float64
	PeakMB, Amplification      float64
	RestartSeconds             float64
}

// trial measures the named queue system on a new cluster, with the server binaries in bin.
func trial(ctx context.Context, name, bin string, backlog, sample int) (result, error) {
	ctx, cancel := context.WithTimeout(ctx, 3*time.Minute+time.Duration(backlog)*time.Millisecond)
	defer cancel()
	first, release, err := ports.Reserve(2 * nodeCount)
	if err != nil {
		return result{}, err
	}
	defer release()
	var addrs []string
	for i := range 2 * nodeCount {
		addrs = append(addrs, ports.Addr(first+i))
	}
	c := &cluster{system: &jobd{binary: filepath.Join(bin, "jobd"), addrs: addrs[:nodeCount]}}
	switch name {
	case baselineName:
		c.system = &jobd{binary: *baseline, addrs: addrs[:nodeCount]}
	case jetStreamName:
		c.system = &jetStream{bin: bin, addrs: addrs[:nodeCount], routes: addrs[nodeCount:]}
	}
	if c.dir, err = os.MkdirTemp("", "queues-"); err != nil {
		return result{}, err
	}
	defer os.RemoveAll(c.dir)
	defer c.kill()
	r, err := measure(ctx, c, backlog, sample)
	if err != nil {
		err = fmt.Errorf("%w\n%s", err, c.logTail())
	}
	return r, err
}

func measure(ctx context.Context, c *cluster, backlog, sample int) (r result, err error) {
	// Two extra jobs check that the cluster is ready: job 0 after the start, and this one after the
	// restart.
	last := 1 + sample + backlog
	l := newLedger(last + 1)
	if err := c.start(ctx, 0); err != nil {
		return r, err
	}
	for _, phase := range []struct {
		name string
		rate *float64
		jobs int
		run  func() error
	}{
		{"waiting submitters", &r.Waiting, sample, func() error { return submitEach(ctx, c, sample) }},
		{"streaming", &r.Streamed, backlog, func() error { return c.stream(ctx, 1+sample, last) }},
		{"workers", &r.Workers, sample, func() error { return c.work(ctx, sample, l) }},
	} {
		began := time.Now()
		if err := phase.run(); err != nil {
			return r, fmt.Errorf("%s: %w", phase.name, err)
		}
		*phase.rate = float64(phase.jobs) / time.Since(began).Seconds() / 1e3
	}
	peak, written, err := c.usage()
	if err != nil {
		return r, err
	}
	c.kill()
	began := time.Now()
	if err := c.start(ctx, last); err != nil {
		return r, fmt.Errorf("restart: %w", err)
	}
	r.RestartSeconds = time.Since(began).Seconds()
	peakAtRestart, _, err := c.usage()
	r.PeakMB, r.Amplification = max(peak, peakAtRestart)/1e6, written/float64(last*payloadSize)
	return r, errors.Join(err, c.readRest(ctx, l), l.verdict())
}

// submitEach submits the jobs 1 to count from callers that each wait for their reply.
func submitEach(ctx context.Context, s system, count int) error {
	ctx, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	var next atomic.Int64
	var wg sync.WaitGroup
	for range parallel {
		wg.Go(func() {
			for job := int(next.Add(1)); job <= count; job = int(next.Add(1)) {
				if err := s.submit(ctx, job); err != nil {
					fail(err)
					return
				}
			}
		})
	}
	wg.Wait()
	return context.Cause(ctx)
}
