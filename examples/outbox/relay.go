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
	crowd      = 5000                   // with this many rows in flight, a queue first gets only one more
	patience   = 200 * time.Millisecond // how long the other queues wait for a slow one
	retryEvery = time.Second
	rowPause   = 5 * time.Microsecond // the pause between two reads of the table, for each row that both return
)

// Relay sends the rows of table until the table fails or ctx ends. Call it again after a pause. It keeps
// no order. A row that cannot be sent is logged and tried again each second, and a full or slow queue
// stops no other. To get past such rows, Relay asks Unsent for more, and so reads them again: at most
// 200,000 a second, which delays new rows accordingly.
func Relay(ctx context.Context, table Table, send Send) error {
	r := &relay{
		send: send, results: make(chan result),
		inFlight: map[string]int{}, prompt: map[string]bool{}, sending: map[string]bool{}, failed: map[string]bool{},
	}
	ctx, cancel := context.WithCancel(ctx)
	defer r.sends.Wait()
	defer cancel()

	for limit := batch; ctx.Err() == nil; {
		rows, err := table.Unsent(ctx, limit)
		if err != nil {
			return err
		}

		unmarked, err := r.pass(ctx, table, rows)
		if err != nil {
			return err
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
	prompt   map[string]bool // the queues whose last batch of this pass ended within patience
	sending  map[string]bool // the keys of the rows in flight
	failed   map[string]bool // the keys of the rows that wait until retryAt
	retryAt  time.Time
}

type result struct {
	row Row
	err error
}

// pass sends and marks rows until only slow queues remain, and the pause for the unmarked rows is over.
func (r *relay) pass(ctx context.Context, table Table, rows []Row) (unmarked int, _ error) {
	clear(r.prompt)
	queues, read := r.sendable(rows), time.Now()
	for unmarked = len(rows); ctx.Err() == nil; {
		if stored := r.sendBatches(ctx, queues); len(stored) > 0 {
			if err := table.MarkSent(ctx, stored); err != nil {
				return 0, err
			}
			unmarked -= len(stored)
		}
		if time.Since(read) < time.Duration(unmarked)*rowPause {
			continue
		}

		maps.DeleteFunc(queues, func(queue string, rows []Row) bool { return len(rows) == 0 || r.inFlight[queue] > 0 })
		if len(queues) == 0 {
			break
		}
	}
	return unmarked, nil
}

// sendable groups rows by queue. It omits those that are in flight, or wait for a retry.
func (r *relay) sendable(rows []Row) map[string][]Row {
	if !time.Now().Before(r.retryAt) {
		clear(r.failed)
	}

	queues := map[string][]Row{}
	for _, row := range rows {
		if !r.sending[row.Key] && !r.failed[row.Key] {
			queues[row.Queue] = append(queues[row.Queue], row)
		}
	}
	return queues
}

// sendBatches takes a batch from each of queues that has none in flight, and waits for them as long as patience
// allows. If it takes none, it waits for the end of any earlier batch. It returns the rows that were stored, also
// by earlier calls.
func (r *relay) sendBatches(ctx context.Context, queues map[string][]Row) (stored []Row) {
	awaited := map[string]bool{}
	earlier := len(r.sending)
	for queue, rows := range queues {
		if len(rows) == 0 || r.inFlight[queue] > 0 {
			continue
		}

		room := crowd - len(r.sending)
		if r.prompt[queue] { // the rows of blocked queues must not slow it down
			room += earlier
		}
		delete(r.prompt, queue)

		n := min(len(rows), batch, max(room, 1))
		for _, row := range rows[:n] { // the producer batches these calls
			r.sending[row.Key] = true
			r.sends.Go(func() {
				select {
				case r.results <- result{row, r.send(ctx, row)}:
				case <-ctx.Done():
				}
			})
		}
		queues[queue], r.inFlight[queue] = rows[n:], n
		awaited[queue] = true
	}

	wait, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	for {
		select {
		case res := <-r.results:
			if r.settle(res) {
				stored = append(stored, res.row)
			}
			if r.inFlight[res.row.Queue] > 0 {
				continue
			}
			r.prompt[res.row.Queue] = awaited[res.row.Queue]
			delete(awaited, res.row.Queue)
			if len(awaited) == 0 {
				return stored
			}
		case <-wait.Done():
			return stored
		}
	}
}

// settle records the end of a send, and reports whether its row is stored.
func (r *relay) settle(res result) bool {
	delete(r.sending, res.row.Key)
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
