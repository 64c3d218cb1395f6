package main

import (
	"context"
	"fmt"
	"slices"
	"time"
)

// store adapts a Redis client library to the benchmark. As in an application, each call builds its
// own commands and pipeline.
type store struct {
	set  func(ctx context.Context, key, value string) error
	get  func(ctx context.Context, key string) (string, error)
	incr func(ctx context.Context, key string) error
	// pipeline sends a SET for each of keys, all together.
	pipeline func(ctx context.Context, keys []string, value string) error
	// mixed sends one pipeline with n repetitions of SET key, GET key and INCR counter.
	mixed func(ctx context.Context, key, value, counter string, n int) error
	// submit sends n SETs without waiting, and then waits for all. A client without an asynchronous
	// API leaves it nil, and uses pipelines. spins is as load.spinsEach.
	submit submitFunc
	// newSubmit, if set, creates a separate submit function for each caller.
	newSubmit func() submitFunc
	close     func() error
}

type submitFunc func(ctx context.Context, key, value string, n, spins int) error

// storeClient turns a function that connects a Redis client into a benchmark client. Each of its
// goroutines repeats the workload's commands on keys of its own.
func storeClient(open func(addr string, l load) (store, error)) func(string, load) (client, error) {
	return func(addr string, l load) (client, error) {
		s, err := open(addr, l)
		value := l.value()
		return client{close: s.close, caller: func(i int) func() error {
			call := s.call(l, fmt.Sprint("user:session:", i), value)
			if !l.deadline {
				return func() error { return call(context.Background()) }
			}
			return func() error {
				ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
				defer cancel()
				return call(ctx)
			}
		}}, err
	}
}

// call returns the function that one goroutine calls repeatedly under load l.
func (s store) call(l load, key, value string) func(context.Context) error {
	if s.newSubmit != nil {
		s.submit = s.newSubmit()
	}
	switch n := l.batch; {
	case l.call == asyncSets && s.submit != nil:
		return func(ctx context.Context) error { return s.submit(ctx, key, value, n, l.spinsEach) }
	case l.call == asyncSets:
		keys := slices.Repeat([]string{key}, peerPipeline)
		return func(ctx context.Context) (err error) {
			for left := n; left > 0 && err == nil; left -= peerPipeline {
				spin(min(left, peerPipeline) * l.spinsEach)
				err = s.pipeline(ctx, keys[:min(left, peerPipeline)], value)
			}
			return err
		}
	case l.call == setPipeline:
		keys := l.pipelineKeys(key)
		return func(ctx context.Context) error { return s.pipeline(ctx, keys, value) }
	case l.call == mixedPipeline:
		counter := key + ":visits"
		return func(ctx context.Context) error { return s.mixed(ctx, key, value, counter, n/3) }
	}
	stored := false
	return func(ctx context.Context) error {
		stored = !stored
		if stored {
			return s.set(ctx, key, value)
		}
		got, err := s.get(ctx, key)
		if err == nil && got != value {
			return wrongReply(got)
		}
		return err
	}
}

// checkMixed checks n pairs of replies of a mixed pipeline: each GET returned value, and each INCR
// returned one more than the previous one. replies returns the i-th pair.
func checkMixed(value string, n int, replies func(i int) (string, int64, error)) error {
	var previous int64
	for i := range n {
		got, count, err := replies(i)
		switch {
		case err != nil:
			return err
		case got != value:
			return wrongReply(got)
		case i > 0 && count != previous+1:
			return wrongReply(fmt.Sprint(count, " after ", previous))
		}
		previous = count
	}
	return nil
}

func wrongReply(got string) error { return fmt.Errorf("wrong reply: %.40q", got) }
