package target

import (
	"context"
	"crypto/rand"
	"sync/atomic"
	"time"

	"github.com/fdengine/fullduplex/redis"
)

const (
	counterTTL           = 10 * time.Minute // after its last batch
	counterDeleteTimeout = time.Second
)

// idCounter detects the loss of jobs with ids, as a producer's lane does for the others. Its key holds
// "NUMBER PREVIOUS": the highest batch number, and the number which that batch found there. Numbers
// count jobs. The key is written together with the jobs, so a failover takes it back as far as them.
//
// Except for vanished, its fields belong to the batch in flight.
type idCounter struct {
	key      string
	last     int64     // number of the current batch
	first    int64     // number of the batch before it
	acked    int64     // number of the last acknowledged job
	began    time.Time // of the current batch
	renewed  time.Time // the key's TTL began no earlier than this
	lost     int64     // how many acknowledged jobs are provably missing, at most
	vanished atomic.Bool
}

// newIDCounter names the key like a lane of queue, so that it has the same slot and ACL pattern.
func newIDCounter(queue string) *idCounter {
	tag := "{" + queue + "}:"
	if hasHashTag(queue) {
		tag = ""
	}
	return &idCounter{key: queue + ":producer:" + tag + rand.Text()}
}

// next returns the number of a new batch.
func (c *idCounter) next(jobs int) int64 {
	c.first, c.began = c.last, time.Now()
	c.last += int64(jobs)
	return c.last
}

// observe takes the number that the current batch found. A missing key, 0, proves nothing.
func (c *idCounter) observe(previous int64) {
	if previous > 0 {
		c.lost = max(c.lost, c.acked-previous)
	} else if c.acked > 0 && time.Since(c.renewed) < counterTTL {
		c.vanished.Store(true)
	}
}

// acknowledge records that the first jobs of the current batch are reported as stored.
func (c *idCounter) acknowledge(jobs int) {
	if jobs > 0 {
		c.acked, c.renewed = c.first+int64(jobs), c.began
	}
}

// delete removes the key if it can. Otherwise it expires.
func (c *idCounter) delete(ctx context.Context, client *redis.Client) {
	if c.last > 0 && ctx.Err() == nil {
		_ = client.Do(ctx, redis.Del(c.key).FailFast().WithTimeout(counterDeleteTimeout))
	}
}
