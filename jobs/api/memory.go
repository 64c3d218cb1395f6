package api

import (
	"context"
	"io"
	"sync"
	"time"

	"github.com/fdengine/fullduplex/jobs"
	"github.com/fdengine/fullduplex/jobs/internal/membudget"
	"github.com/fdengine/fullduplex/jobs/internal/text"
	"github.com/fdengine/fullduplex/jobs/wire"
)

// The totals of one API server. A request that needs two shares takes that of its body first.
const (
	bodyTotal  = 48 << 20 // request bodies
	replyTotal = 32 << 20 // jobs, lists, statistics and the results of batches
	leaseTotal = 48 << 20 // leased jobs; apart from replyTotal, so that no reader delays a worker

	patience = 5 * time.Second // with a stalled client, while other requests wait

	itemSize   = 512     // counted for a job besides its payload and outputs, and for a queue or member
	leaseLimit = 4 << 20 // a node adds no further job to a lease of this size
)

// memory holds the pools of one API server.
type memory struct{ bodies, replies, leases *membudget.Pool }

func newMemory() memory {
	return memory{membudget.New(bodyTotal, patience), membudget.New(replyTotal, patience), membudget.New(leaseTotal, patience)}
}

// sizeOf returns the bytes that jobs count for.
func sizeOf(all ...jobs.Record) (size int) {
	for i := range all {
		size += itemSize + len(all[i].Payload) + len(all[i].Output)
		for _, e := range all[i].Errors {
			size += len(e.Worker) + len(e.Output) + len(e.Reason)
		}
	}
	return size
}

// largestLease bounds sizeOf for a lease of up to count jobs.
func largestLease(count int) int {
	const job = wire.MaxPayload + wire.MaxOutput
	count = min(max(count, 1), wire.MaxCount)
	return min(count*job, leaseLimit+job) + count*itemSize
}

// held is an answer whose share is released once it is written.
type held struct {
	share *membudget.Share
	write func(io.Writer) error
}

// encoded returns an answer that is encoded as a whole.
func encoded(share *membudget.Share, answer any) held {
	return held{share, func(w io.Writer) error { return text.WriteJSON(w, answer) }}
}

// fetch returns the result of a read with a share of its size. A small result never waits. If a large
// one finds no room, fetch drops it and reads again once there is.
func fetch[T any](ctx context.Context, pool *membudget.Pool, read func() (T, int, error)) (none T, _ *membudget.Share, _ error) {
	share := pool.NewShare()
	result, size, err := read()
	if err != nil || share.TrySet(size) {
		return result, share, err
	}
	if err := share.Grow(ctx, size, size); err != nil {
		return none, share, err
	}
	if result, size, err = read(); err != nil {
		share.Release()
		return none, share, err
	}
	share.Set(size)
	return result, share, nil
}

// uploadClient returns a function that opens a second connection on first use. It carries the jobs
// of large bodies, so that renewals do not queue behind them, and closes after shared has.
func uploadClient(shared *jobs.Client) func() (*jobs.Client, error) {
	return sync.OnceValues(func() (*jobs.Client, error) {
		c, err := shared.Dedicated()
		if err == nil {
			go func() {
				<-shared.Engine().Done()
				_ = c.Close()
			}()
		}
		return c, err
	})
}
