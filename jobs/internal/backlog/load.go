package main

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"math/rand/v2"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/fdengine/fullduplex/jobs"
)

const (
	queueName = "backlog"
	workers   = 16
)

// payload is incompressible and differs for each id.
func payload(id string) []byte {
	b := make([]byte, payloadSize)
	_, _ = rand.NewChaCha8(sha256.Sum256([]byte(id))).Read(b)
	return b
}

// submit pipelines the jobs as fast as the leader takes them.
func (r *run) submit(ctx context.Context) error {
	for _, err := range r.Client.SubmitAll(ctx, func(yield func(jobs.Job) bool) {
		for i := range r.count {
			if id := strconv.Itoa(i); ctx.Err() != nil || !yield(jobs.Job{ID: id, Queue: queueName, Payload: payload(id)}) {
				return
			}
		}
	}) {
		if err != nil {
			return err
		}
	}
	return ctx.Err()
}

// drain empties the queue and checks that each job ran exactly once.
func (r *run) drain(ctx context.Context) error {
	runs, errs := make([]atomic.Int32, r.count), make([]error, workers)
	var wg sync.WaitGroup
	for i := range workers {
		wg.Go(func() { errs[i] = r.work(ctx, runs) })
	}
	wg.Wait()
	err := errors.Join(errs...)
	for i := 0; i < r.count && err == nil; i++ {
		if n := runs[i].Load(); n != 1 {
			err = fmt.Errorf("job %d ran %d times", i, n)
		}
	}
	return err
}

func (r *run) work(ctx context.Context, runs []atomic.Int32) error {
	for {
		leased, err := r.Client.Lease(ctx, jobs.Lease{Queue: queueName, Count: 1, For: time.Hour})
		if err != nil || len(leased) == 0 {
			return err
		}
		j := &leased[0]
		i, err := strconv.Atoi(j.ID)
		if err != nil || !bytes.Equal(j.Payload, payload(j.ID)) {
			return fmt.Errorf("job %q has a wrong payload of %d bytes", j.ID, len(j.Payload))
		}
		runs[i].Add(1)
		if err := r.Client.Done(ctx, j, nil); err != nil {
			return err
		}
	}
}
