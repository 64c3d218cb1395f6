package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/fdengine/fullduplex/internal/ctxtime"
	"github.com/fdengine/fullduplex/jobs"
	"github.com/fdengine/fullduplex/jobs/internal/jobdtest"
	"github.com/fdengine/fullduplex/jobs/wire"
)

// controls is the part of the test load that snoozes jobs, stops workers so that they return their
// unfinished jobs to the queue, sets queue limits and calls Replace.
type controls struct {
	*load
	cancel                context.CancelFunc // aborts all requests
	stopLoad, stopWorkers func() error
}

func startControls(ctx context.Context, l *load) *controls {
	c := &controls{load: l}
	ctx, c.cancel = context.WithCancel(ctx)
	c.stopLoad = repeat(ctx, 50*time.Millisecond, c.submitBurst, c.watchLimits, c.replace, c.poll)
	c.stopWorkers = repeat(ctx, 0, c.work, c.work)
	return c
}

// step is one iteration of a load loop. It makes its requests with ctx, and returns soon after
// stopping is canceled.
type step func(ctx, stopping context.Context) error

// repeat runs each step in a loop on its own goroutine, until that step fails or stop is called.
func repeat(ctx context.Context, pause time.Duration, steps ...step) (stop func() error) {
	stopping, cancel := context.WithCancel(ctx)
	results := make(chan error, len(steps))
	for _, step := range steps {
		go func() {
			var err error
			for ; err == nil && stopping.Err() == nil; ctxtime.Sleep(stopping, pause) {
				err = step(ctx, stopping)
			}
			results <- err
		}()
	}
	return func() (err error) {
		cancel()
		timeout := time.After(jobdtest.Timeout)
		for range steps {
			select {
			case failure := <-results:
				err = errors.Join(err, failure)
			case <-timeout:
				return errors.Join(err, errors.New("a user of snooze, limits or replace did not stop"))
			}
		}
		return err
	}
}

// submitBurst submits more jobs than the limits let start at once.
func (c *controls) submitBurst(ctx, stopping context.Context) error {
	for range 10 {
		if err := c.submit(ctx, c.cluster.Client, c.newRequest(limitedQueue, smallPayload)); err != nil && !errors.Is(err, wire.Expired) {
			return err
		}
	}
	ctxtime.Sleep(stopping, 5*time.Second)
	return nil
}

// work runs a worker until one of its handlers stops it, which makes the worker hand back that
// handler's job.
func (c *controls) work(_, stopping context.Context) error {
	running, stop := context.WithCancel(stopping)
	defer stop()
	return jobs.Worker{
		Options: c.cluster.Options(), Queue: limitedQueue, Name: "worker-" + limitedQueue, Parallel: 4, Lease: lease,
		StopTimeout: 10 * time.Millisecond, Grace: jobdtest.Timeout, // long Grace, to report jobs after any outage
		Handle: func(ctx context.Context, j *wire.Record) ([]byte, error) {
			switch c.ledger.ranLimited(j) {
			case snoozed:
				return nil, jobs.Snooze(200 * time.Millisecond)
			case handedBack:
				stop()
				<-ctx.Done()
				if !errors.Is(context.Cause(ctx), jobs.ErrStopped) { // the lease was lost first
					return nil, jobs.Snooze(0)
				}
				return nil, ctx.Err()
			}
			if strings.ContainsAny(j.ID[len(j.ID)-1:], "024") {
				time.Sleep(500 * time.Millisecond) // long enough for the limit on running jobs to apply
			}
			return nil, nil
		},
	}.Run(running)
}

// watchLimits sets the limits, checks them until the load stops, and removes them.
func (c *controls) watchLimits(ctx, stopping context.Context) error {
	client := c.cluster.Client
	if err := client.SetLimits(ctx, limitedQueue, limits); err != nil {
		return fmt.Errorf("setting limits: %w", err)
	}
	for ctxtime.Sleep(stopping, 100*time.Millisecond) {
		stats, err := client.Stats(ctx)
		if err != nil {
			return err
		}
		var q wire.Queue
		if i := slices.IndexFunc(stats.Queues, func(q wire.Queue) bool { return q.Name == limitedQueue }); i >= 0 {
			q = stats.Queues[i]
		}
		c.ledger.sawLimited(q, stats.Last)
	}
	return client.SetLimits(ctx, limitedQueue, jobs.QueueLimits{})
}

// poll checks that snoozing jobs do not starve other jobs. It submits several parent jobs, each of
// which snoozes until a child job has run, and then submits that child. The parents alone would
// keep the only worker busy. The leases never expire, so a parent reruns only after a snooze.
func (c *controls) poll(ctx, stopping context.Context) error {
	if !ctxtime.Sleep(stopping, 500*time.Millisecond) {
		return nil
	}
	client := c.cluster.Client
	left := 0
	child := ""
	for range 3 {
		q := c.newRequest(pollingQueue, smallPayload)
		if err := c.submit(ctx, client, q); err == nil {
			left, child = left+1, q.id
		} else if !errors.Is(err, wire.Expired) {
			return err
		}
	}
	for left > 0 && ctxtime.Sleep(ctx, 20*time.Millisecond) {
		leased, err := client.Lease(ctx, wire.Lease{Queue: pollingQueue, Count: 1, For: wire.MaxLease})
		if err != nil {
			return err
		} else if len(leased) == 0 {
			continue
		}
		j := &leased[0]
		if j.ID == child {
			child = ""
		}
		if fair := c.ledger.ranPolling(j, child); child == "" {
			left, err = left-1, client.Done(ctx, j, nil)
		} else {
			err = client.Snooze(ctx, j, time.Millisecond)
			if !fair {
				child = "" // lets the queue drain
			}
		}
		if err != nil {
			return fmt.Errorf("ending a run of %s: %w", j.ID, err)
		}
	}
	return ctx.Err()
}

// replace submits three successive generations of a new job id with Replace. After each generation
// has finished, it repeats all Replace requests so far, which must change nothing.
func (c *controls) replace(ctx, stopping context.Context) error {
	id := fmt.Sprint(replaceQueue, "-", c.serial.Add(1))
	c.ledger.sendReplaceable(id)
	send := func(generation int) error {
		job := wire.Job{ID: id, Queue: replaceQueue, Payload: fmt.Append(nil, generation)}
		s, err := c.cluster.Client.WithRequestID(fmt.Sprint(generation)).Replace(ctx, job)
		if err == nil {
			c.ledger.sawGeneration(id, generation, s.Index)
		}
		return err
	}
	var previous *wire.Record
	for generation := 0; generation < 3 && ctxtime.Sleep(stopping, 200*time.Millisecond); generation++ {
		err := send(generation)
		if err == nil {
			previous, err = c.endReplacement(ctx, id, generation, previous)
		}
		for earlier := 0; earlier <= generation && err == nil; earlier++ {
			err = send(earlier)
		}
		if errors.Is(err, jobs.ErrExpired) {
			return nil
		} else if err != nil {
			return fmt.Errorf("replacement %d of %s: %w", generation, id, err)
		}
	}
	return nil
}

// endReplacement leases the job and, depending on generation, cancels, aborts or completes it while
// a Wait is pending. It returns the leased job.
func (c *controls) endReplacement(ctx context.Context, id string, generation int, previous *wire.Record) (*wire.Record, error) {
	client, waited := c.cluster.Client, make(chan error, 1)
	want := []wire.State{wire.Canceled, wire.Failed, wire.Done}[generation]
	go func() {
		j, err := client.Wait(ctx, id)
		if err == nil {
			c.ledger.sawGeneration(id, generation, j.Index)
			if j.State != want {
				err = fmt.Errorf("it is %s, want %s", j.State, want)
			}
		}
		waited <- err
	}()
	leased, err := client.Lease(ctx, wire.Lease{Queue: replaceQueue, Count: 1, For: wire.MaxLease})
	if err != nil || len(leased) == 0 || leased[0].ID != id || string(leased[0].Payload) != fmt.Sprint(generation) {
		return nil, errors.Join(err, fmt.Errorf("leased %+v", leased))
	}
	if previous != nil {
		if err := client.Done(ctx, previous, nil); !errors.Is(err, jobs.ErrStale) {
			return nil, errors.Join(err, errors.New("the token of the replaced job is not stale"))
		}
	}
	switch want {
	case wire.Canceled:
		err = client.Cancel(ctx, id)
	case wire.Failed:
		err = client.Abort(ctx, &leased[0], nil)
	default:
		err = client.Done(ctx, &leased[0], nil)
	}
	if err != nil {
		return nil, err
	}
	return &leased[0], <-waited
}
