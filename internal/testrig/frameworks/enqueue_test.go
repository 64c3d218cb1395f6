package frameworks

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"os"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/memnet"
	"github.com/fdengine/fullduplex/internal/testrig/relay"
	"github.com/fdengine/fullduplex/redis"
)

// The manual quotes the next two functions.

// enqueueSidekiq needs a producer with Key "queue:"+queue and Left.
func enqueueSidekiq(ctx context.Context, p *redis.ListProducer, queue, class string, args ...any) error {
	now := float64(time.Now().UnixMilli()) / 1000
	job, err := json.Marshal(map[string]any{
		"class": class, "args": append([]any{}, args...), "queue": queue, "jid": rand.Text(),
		"retry": true, "created_at": now, "enqueued_at": now,
	})
	if err != nil {
		return err
	}
	return p.Push(ctx, job)
}

// enqueueCelery needs a producer with Key queue and Left.
func enqueueCelery(ctx context.Context, p *redis.ListProducer, queue, task string, args ...any) error {
	body, err := json.Marshal([]any{append([]any{}, args...), struct{}{}, struct{}{}}) // args, kwargs, options
	if err != nil {
		return err
	}
	id := rand.Text()
	message, err := json.Marshal(map[string]any{
		"body": body, "content-type": "application/json", "content-encoding": "utf-8",
		"headers": map[string]string{"lang": "py", "task": task, "id": id},
		"properties": map[string]any{
			"body_encoding": "base64", "correlation_id": id, "delivery_tag": id,
			"delivery_info": map[string]string{"exchange": "", "routing_key": queue},
		},
	})
	if err != nil {
		return err
	}
	return p.Push(ctx, message)
}

// enqueuers maps each framework that redis.ListProducer supports to its list key, job handler and
// enqueue function.
var enqueuers = map[string]struct {
	key, handler string
	enqueue      func(ctx context.Context, p *redis.ListProducer, queue, handler string, args ...any) error
}{
	"sidekiq": {"queue:" + busyQueue, "Record", enqueueSidekiq},
	"celery":  {busyQueue, "record", enqueueCelery},
}

// runProducer pushes jobs to a real worker through a connection that keeps being cut, and reports
// whether each job ran once.
func runProducer(t *testing.T, name, dir string) bool {
	return t.Run(name+"-"+producerFault, func(t *testing.T) {
		require.NoError(t, os.Mkdir(dir, 0o700))
		r := &run{t: t, framework: frameworks[name], dir: dir, servers: startServers(t, fault{}, dir)}
		t.Cleanup(r.goroutines.Wait)
		r.create("ran")
		r.startWorker(busyQueue)

		proxy, err := relay.New(r.servers.primary.Addr())
		require.NoError(t, err)
		defer proxy.Close()
		c, err := redis.New(redis.Options{Addr: proxy.Addr()})
		require.NoError(t, err)
		defer func() { _ = c.Close(); <-c.Done() }()
		e := enqueuers[name]
		p, err := redis.NewListProducer(c, redis.ProducerOptions{Key: e.key, Left: true})
		require.NoError(t, err)
		enqueue := func(id string) { assert.NoError(t, e.enqueue(t.Context(), p, busyQueue, e.handler, id)) }
		enqueue("job-first-0")
		require.True(t, r.await(func() bool { return len(r.ran()) == 1 }), "the worker did not start")

		const together = 5
		want := map[string]int{"job-first-0": 1}
		for from := 0; from < *jobs; from += together {
			proxy.Each(func(l *relay.Link) { l.Lanes(relay.Replies)[0].CutAfter(1, memnet.Cut{Drop: true}) })
			var callers sync.WaitGroup
			for n := from; n < min(from+together, *jobs); n++ {
				id := fmt.Sprint("job-busy-", n)
				want[id] = 1
				callers.Go(func() { enqueue(id) })
			}
			callers.Wait()
		}
		r.await(func() bool {
			return len(r.ran()) >= len(want) && r.servers.primary.Int("LLEN", e.key) == 0 && len(r.unacked()) == 0
		})
		time.Sleep(time.Second) // let the worker finish any duplicate that it has already popped
		ran, duplicates := r.ran(), 0
		for _, n := range ran {
			duplicates += n - 1
		}
		fmt.Printf("%-7s %-8s jobs=%d ran=%d duplicates=%d cuts=%d deduplicated-batches=%d\n",
			name, producerFault, len(want), len(ran), duplicates, c.Stats().Engine.Cuts, p.Stats().Deduplicated)
		require.Equal(t, want, ran)
		require.Positive(t, p.Stats().Deduplicated, "no cut left a batch in doubt")
	})
}
