package outbox

import (
	"context"
	"log"
	"maps"
	"sync"
	"time"
)

const (
	batch      = 500                    // the most rows of one queue in flight
	patience   = 200 * time.Millisecond // how long the other queues wait for a slow one
	retryEvery = time.Second
)

// Relay sends the rows of table until the table fails or ctx ends. Call it again after a pause. It keeps
// no order. A row that cannot be sent is logged and tried again each second, and a full or slow queue
// delays only its own rows. To get past such rows, Relay asks Unsent for more, and so reads them again.
func Relay(ctx context.Context, table Table, send Send) error {
	r := &relay{send: send, results: make(chan result), inFlight: map[string]int{}, failed: map[string]bool{}}
	ctx, cancel := context.WithCancel(ctx)
	defer r.sends.Wait()
	defer cancel()

	for limit := batch; ctx.Err() == nil; {
		rows, err := table.Unsent(ctx, limit)
		if err != nil {
			return err
		}

		queues, unmarked := r.sendable(rows), len(rows)
		for more := true; more; more = len(queues) > 0 {
			stored := r.sendBatches(ctx, queues)
			if len(stored) == 0 {
				continue
			}
			if err := table.MarkSent(ctx, stored); err != nil {
				return err
			}
			unmarked -= len(stored)
		}
		limit = batch + 2*max(unmarked, 0)
	}
	return ctx.Err()
}

type relay struct {
	send    Send
	sends   sync.WaitGroup
	results chan result

	// The goroutine of Relay owns these.
	inFlight map[string]int  // by queue
	failed   map[string]bool // the keys of the rows that wait until retryAt
	retryAt  time.Time
}

type result struct {
	row Row
	err error
}

// sendable groups rows by queue. It omits those that wait for a retry, or for earlier rows of their queue.
func (r *relay) sendable(rows []Row) map[string][]Row {
	if !time.Now().Before(r.retryAt) {
		clear(r.failed)
	}

	queues := map[string][]Row{}
	for _, row := range rows {
		if r.inFlight[row.Queue] == 0 && !r.failed[row.Key] {
			queues[row.Queue] = append(queues[row.Queue], row)
		}
	}
	return queues
}

// sendBatches takes a batch from each of queues, and waits for them as long as patience allows. It then
// removes the queues that are empty or slow. It returns the rows that were stored, also by earlier calls.
func (r *relay) sendBatches(ctx context.Context, queues map[string][]Row) (stored []Row) {
	awaited := 0
	for queue, rows := range queues {
		n := min(len(rows), batch)
		for _, row := range rows[:n] { // the producer batches these calls
			r.sends.Go(func() {
				select {
				case r.results <- result{row, r.send(ctx, row)}:
				case <-ctx.Done():
				}
			})
		}
		queues[queue], r.inFlight[queue] = rows[n:], n
		awaited += n
	}

	// With nothing to send, this is the pause before the table is read again.
	wait, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	for wait.Err() == nil && (awaited > 0 || len(queues) == 0) {
		select {
		case res := <-r.results:
			if _, ok := queues[res.row.Queue]; ok {
				awaited--
			}
			if r.settle(res) {
				stored = append(stored, res.row)
			}
		case <-wait.Done():
		}
	}

	maps.DeleteFunc(queues, func(queue string, rows []Row) bool { return len(rows) == 0 || r.inFlight[queue] > 0 })
	return stored
}

// settle records the end of a send, and reports whether its row is stored.
func (r *relay) settle(res result) bool {
	r.inFlight[res.row.Queue]--
	if r.inFlight[res.row.Queue] == 0 {
		delete(r.inFlight, res.row.Queue)
	}
	if res.err == nil {
		return true
	}

	if len(r.failed) == 0 {
		log.Printf("outbox: row %q and any others that fail will be tried again: %v", res.row.Key, res.err)
		r.retryAt = time.Now().Add(retryEvery)
	}
	r.failed[res.row.Key] = true
	return false
}
