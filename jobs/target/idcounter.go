package target

import (
	"context"
	"crypto/rand"
	"sync/atomic"
	"time"

	"github.com/fdengine/fullduplex/redis"
)

// idCounter detects that the server has lost acknowledged jobs with ids. (For jobs without ids, the
// Redis producer detects that with a key of its own.) A batch's number is the total of jobs sent up
// to and including that batch. The counter's key holds "NUMBER PREVIOUS": the highest batch number
// and the number that it replaced. The key is written atomically with the jobs, so a failover rolls
// both back to the same point.
//
// Only the batch in flight may access the fields, except for the atomic vanished field.
type idCounter struct {
	key      string
	ttl      time.Duration
	last     int64     // number of the current batch
	first    int64     // number of the batch before it
	acked    int64     // position of the last acknowledged job among all jobs sent, from 1
	began    time.Time // when the current batch was started
	renewed  time.Time // earliest time at which the key's current TTL may have started
	lost     int64     // upper bound on the acknowledged jobs lost; 0 unless a loss is proven
	vanished atomic.Bool
}

// newIDCounter returns a counter for the stream or list named queue. Its key is named like a
// producer's lane key, so that it has the same cluster slot and matches the same ACL pattern.
func newIDCounter(queue string, ttl time.Duration) *idCounter {
	tag := "{" + queue + "}:"
	if hasHashTag(queue) {
		tag = ""
	}
	return &idCounter{key: queue + ":producer:" + tag + rand.Text(), ttl: ttl}
}

// next starts a batch of the given number of jobs and returns its batch number.
func (c *idCounter) next(jobs int) int64 {
	c.first, c.began = c.last, time.Now()
	c.last += int64(jobs)
	return c.last
}

// observe checks for lost jobs, given the counter value that the current batch found on the server.
// 0 means that the key was missing, which does not prove a loss.
func (c *idCounter) observe(previous int64) {
	if previous > 0 {
		c.lost = max(c.lost, c.acked-previous)
	} else if c.acked > 0 && time.Since(c.renewed) < c.ttl {
		c.vanished.Store(true)
	}
}

// acknowledge records that the given number of jobs at the start of the current batch were reported
// as stored.
func (c *idCounter) acknowledge(jobs int) {
	if jobs > 0 {
		c.acked, c.renewed = c.first+int64(jobs), c.began
	}
}

// delete tries to delete the counter's key. If that fails, the key expires later.
func (c *idCounter) delete(ctx context.Context, client *redis.Client) {
	if c.last > 0 && ctx.Err() == nil {
		_ = client.Do(ctx, redis.Del(c.key).FailFast().WithTimeout(counterDeleteTimeout))
	}
}
