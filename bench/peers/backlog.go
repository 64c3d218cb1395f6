package main

import (
	"cmp"
	"context"
	"errors"
	"sync"
	"time"
)

// A backlog is a burst of far more callers than the client can serve at once. Each is a new goroutine
// that sends a few RPUSH commands from a deep stack, as the handler of an HTTP server does.
const (
	backlogCallers = 100_000
	backlogCalls   = 3
	backlogFrames  = 30
)

var backlog = group([]contender{backlogContender(ours, plainPush), backlogContender(tunedRueidis, rueidisPush)},
	oneShot, load{name: "backlog of 100,000 callers"})

func backlogContender(name, enqueuer string) contender {
	return contender{name: name, measure: func(addr string) (result, error) {
		return measureBacklog(enqueuer, addr, backlogCallers)
	}}
}

// measureBacklog times one burst of callers through the named enqueuer, and checks that the server
// has all their jobs.
func measureBacklog(who, addr string, callers int) (r result, err error) {
	d := destination{addr: addr}
	e, err := enqueuers[who](d)
	if err != nil {
		return r, err
	}

	job := load{size: defaultSize}.value()
	push := func() error {
		ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
		defer cancel()
		return e.add(ctx, 0, job)
	}

	var all sync.WaitGroup
	errs := make([]error, callers)
	begun, used := time.Now(), processCPU()
	for i := range callers {
		all.Go(func() {
			for n := 0; n < backlogCalls && errs[i] == nil; n++ {
				errs[i] = below(backlogFrames, push)
			}
		})
	}
	all.Wait()

	calls := callers * backlogCalls
	r[rate] = float64(calls) / time.Since(begun).Seconds() / 1000
	r[cpu] = float64(processCPU()-used) / float64(calls)
	return r, errors.Join(cmp.Or(errs...), d.countAndDelete(int64(calls)), e.close())
}

// below calls f under that many more stack frames.
//
//go:noinline
func below(frames int, f func() error) error {
	if frames == 0 {
		return f()
	}
	return below(frames-1, f)
}
