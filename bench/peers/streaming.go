package main

import (
	"cmp"
	"context"
	"reflect"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/redis"
)

// In the streaming loads, one goroutine produces SETs one by one and checks all replies.
const (
	streamLength  = 20000
	peerPipeline  = 1000 // commands per pipeline of a client that cannot submit asynchronously
	startPipeline = 250  // commands per started pipeline
	maxStarted    = 16   // started pipelines that have not been waited for
)

// submitter is store.submit for a Fullduplex client.
type submitter func(ctx context.Context, c *redis.Client, key, value string, n, spins int) error

// streamingLoads returns the loads in which Fullduplex uses submit.
func streamingLoads(name string, submit submitter) []load {
	open := func(addr string, _ load) (store, error) {
		c, err := redis.New(redis.Options{Addr: addr})
		s := fullduplexStore(c)
		s.submit = func(ctx context.Context, key, value string, n, spins int) error {
			return submit(ctx, c, key, value, n, spins)
		}
		return s, err
	}
	contenders := append([]contender{{name: ours, open: storeClient(open)}, pipelineClients[1]}, redisClients[len(pipelineClients):]...)
	name = "streaming, " + name
	return group(contenders, schedule{warmUp: standard.warmUp, slices: 3, slice: standard.slice},
		load{name: name, callers: 1, call: asyncSets, batch: streamLength},
		load{name: name + ", computing", callers: 1, call: asyncSets, batch: streamLength, spinsEach: 2000},
		load{name: name + ", 2 ms", server: "2 ms", callers: 1, call: asyncSets, batch: streamLength},
	)
}

func submitEach(ctx context.Context, c *redis.Client, key, value string, n, spins int) error {
	all := newCountdown(n)
	for range n {
		spin(spins)
		if err := c.Submit(ctx, redis.Set(key, value), all); err != nil {
			return err
		}
	}
	return all.wait()
}

func submitAll(ctx context.Context, c *redis.Client, key, value string, n, spins int) (first error) {
	sets := func(yield func(*redis.Cmd) bool) {
		for range n {
			spin(spins)
			if !yield(redis.Set(key, value)) {
				return
			}
		}
	}
	for _, err := range fdengine.SubmitAll(ctx, c, sets) {
		first = cmp.Or(first, err)
	}
	return first
}

func startPipelines(ctx context.Context, c *redis.Client, key, value string, n, spins int) (first error) {
	var waits []func() error
	for p := c.Pipeline(); n > 0; n -= startPipeline {
		for range min(n, startPipeline) {
			spin(spins)
			p.Set(key, value)
		}
		waits = append(waits, startOrExec(ctx, p))
		if len(waits) == maxStarted {
			first, waits = cmp.Or(first, waits[0]()), waits[1:]
		}
	}
	for _, wait := range waits {
		first = cmp.Or(first, wait())
	}
	return first
}

// startOrExec finds Start by name, so that the benchmark also compiles against a baseline that lacks it.
func startOrExec(ctx context.Context, p *redis.Pipeline) (wait func() error) {
	if start := reflect.ValueOf(p).MethodByName("Start"); start.IsValid() {
		return start.Call([]reflect.Value{reflect.ValueOf(ctx)})[0].Interface().(interface{ Wait() error }).Wait
	}
	err := p.Exec(ctx)
	return func() error { return err }
}
