package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"sync/atomic"
	"time"

	"github.com/fdengine/fullduplex/internal/ctxtime"
	"github.com/fdengine/fullduplex/jobs"
	"github.com/fdengine/fullduplex/jobs/internal/jobdtest"
	"github.com/fdengine/fullduplex/jobs/wire"
)

const (
	onceQueue    = "once"    // one-try jobs; its workers are stopped and paused, never killed
	retryQueue   = "retry"   // its workers are killed, and fail some first attempts
	bulkQueue    = "bulk"    // large payloads, which cause snapshots
	backlogQueue = "backlog" // has no worker until the end, so its jobs must survive every fault
	limitedQueue = "limited" // has queue limits; used by the controls type
	replaceQueue = "replace"
	pollingQueue = "polling"

	smallPayload = 32
	largePayload = 96 << 10

	submitInterval = 120 * time.Millisecond // mean interval between one submitter's jobs
)

// load submits jobs and records the acknowledgements in the ledger.
type load struct {
	cluster *jobdtest.Cluster
	ledger  *ledger
	serial  atomic.Int64
	cancel  context.CancelFunc
	results []chan error // one for each submitter
}

func startLoad(ctx context.Context, c *jobdtest.Cluster, ledger *ledger) *load {
	l := &load{cluster: c, ledger: ledger}
	ctx, l.cancel = context.WithCancel(ctx)
	for _, queue := range []string{onceQueue, onceQueue, onceQueue, retryQueue, bulkQueue, backlogQueue, backlogQueue} {
		result := make(chan error, 1)
		l.results = append(l.results, result)
		go func() { result <- l.submitter(ctx, queue) }()
	}
	return l
}

func (l *load) stop() (err error) {
	l.cancel()
	for _, result := range l.results {
		err = errors.Join(err, <-result)
	}
	return err
}

// request identifies a submission, so that it can be repeated exactly.
type request struct {
	id, queue   string
	size, tries int
	since       time.Time
}

func (q request) job() wire.Job {
	payload := bytes.Repeat([]byte(q.id), q.size/len(q.id))
	return wire.Job{ID: q.id, Queue: q.queue, Payload: payload, Tries: q.tries, Backoff: 10 * time.Millisecond}
}

func (l *load) newRequest(queue string, size int) request {
	q := request{id: fmt.Sprint(queue, "-", l.serial.Add(1)), queue: queue, size: size, tries: 100, since: time.Now()}
	if queue == onceQueue || queue == limitedQueue {
		q.tries = 1
	}
	l.ledger.send(q.job())
	return q
}

func (l *load) submit(ctx context.Context, client *jobs.Client, q request) error {
	s := &jobs.Submission{Job: q.job(), Since: q.since}
	if err := client.Engine().Do(ctx, s); err != nil {
		return fmt.Errorf("submitting %s: %w", q.id, err)
	}
	l.ledger.ack(q.id, s.Index)
	return nil
}

// submitter submits on its own connection until ctx ends. Every eighth submission replays an earlier
// one, which must not create a second job. The only acceptable refusal is EXPIRED.
func (l *load) submitter(ctx context.Context, queue string) error {
	client, err := jobs.New(l.cluster.Options())
	if err != nil {
		return err
	}
	defer client.Close()
	size := smallPayload
	if queue == bulkQueue {
		size = largePayload
	}
	var sent []request
	for i := 1; ctxtime.Sleep(ctx, rand.N(2*submitInterval)); i++ {
		var q request
		if i%8 == 0 {
			q = sent[rand.IntN(len(sent))]
		} else {
			q = l.newRequest(queue, size)
			sent = append(sent, q)
		}
		if err := l.submit(ctx, client, q); err != nil && ctx.Err() == nil && !errors.Is(err, wire.Expired) {
			return err
		}
	}
	return nil
}

// submitBatch returns once count new jobs are acknowledged.
func (l *load) submitBatch(ctx context.Context, queue string, count, size int) error {
	ctx, cancel := context.WithTimeout(ctx, jobdtest.Timeout)
	defer cancel()
	for range count {
		if err := l.submit(ctx, l.cluster.Client, l.newRequest(queue, size)); err != nil {
			return err
		}
	}
	return nil
}

// forceSnapshot submits large jobs until n takes a snapshot, so that even a short run has one.
func (l *load) forceSnapshot(ctx context.Context, n *jobdtest.Node) error {
	before := snapshotFiles(n.Dir)
	for range 200 {
		if err := l.submitBatch(ctx, bulkQueue, 1, wire.MaxPayload/2); err != nil {
			return err
		}
		if !slices.Equal(before, snapshotFiles(n.Dir)) {
			return nil
		}
	}
	return fmt.Errorf("%s took no snapshot in 100 MiB of jobs", n)
}

// snapshotFiles returns the snapshot files in a data directory of any format.
func snapshotFiles(dir string) []string {
	files, _ := filepath.Glob(filepath.Join(dir, "snapshots", "*.state"))
	released, _ := filepath.Glob(filepath.Join(dir, "snapshots", "*[0-9]", "*"))
	return append(files, released...)
}
