package redis

import (
	"cmp"
	"context"
	"log/slog"
	"slices"
	"sync/atomic"
	"time"

	"github.com/fdengine/fullduplex/redis/internal/stream"
)

const (
	logLossEvery = time.Second
	// keepBounds is how long a result of XINFO STREAM is reused. That includes a failure, since the
	// command may be denied, or the entries in its reply may break the connection.
	keepBounds = time.Minute
)

// lostJobs is the state with which a StreamConsumer reports the jobs that left the stream between
// two tries. The consumer's lock busy guards the fields that are not atomic.
type lostJobs struct {
	bounds streamBounds
	asked  time.Time
	logged atomic.Pointer[time.Time]
}

// missed implements stream.Consumer.Missed: it reports the entries that are proved to be trimmed.
func (c *StreamConsumer) missed(ctx context.Context, ids []string, stillPending bool) {
	l := &c.lost
	// trimmed judges an entry by the given first id of the stream.
	trimmed := func(id, first string) bool {
		maxDeleted := l.bounds.maxDeleted
		if stillPending { // Redis 6.2 reports no deletions, but no worker has completed this job
			maxDeleted = cmp.Or(maxDeleted, "0-0")
		}
		return l.bounds.known && stream.Trimmed(id, first, maxDeleted)
	}
	// Both bounds only rise, so newer ones matter only if a further trim would change the answer.
	undecided := func(id string) bool { return trimmed(id, "") != trimmed(id, cmp.Or(l.bounds.first, id)) }
	if time.Since(l.asked) > keepBounds || slices.ContainsFunc(ids, undecided) {
		bounds, err := c.group.bounds(ctx)
		interrupted := err != nil && ctx.Err() != nil
		if interrupted || neverArrived(err) {
			return
		}
		l.bounds, l.asked = bounds, time.Now()
	}
	c.reportLost(slices.DeleteFunc(ids, func(id string) bool { return !trimmed(id, l.bounds.first) }))
}

// readBounds returns the two ids of streamBounds. The reply of XINFO STREAM itself holds two whole
// entries, which may be large enough to delay or break the shared connection.
var readBounds = NewScript(`local info, first, deleted = redis.call('XINFO', 'STREAM', KEYS[1]), '', ''
for i = 1, #info, 2 do
	if info[i] == 'first-entry' and info[i + 1] then first = info[i + 1][1] end
	if info[i] == 'max-deleted-entry-id' then deleted = info[i + 1] end
end
return {first, deleted}`).AllowReplay()

// bounds runs readBounds, or the bare command if the script is refused.
func (g *streamGroup) bounds(ctx context.Context) (streamBounds, error) {
	ids, err := Ask(ctx, g.client, readBounds.Eval([]string{g.key}), (*Cmd).Strings)
	if err == nil && len(ids) == 2 {
		return streamBounds{true, ids[0], ids[1]}, nil
	}
	if !serverAnswered(err) {
		return streamBounds{}, err
	}
	info, err := Typed(g.client).XInfoStream(ctx, g.key)
	return streamBounds{err == nil, info.FirstEntry.ID, info.MaxDeletedEntryID}, err
}

// reportLost counts lost jobs, and logs them at a limited rate. It needs no lock.
func (c *StreamConsumer) reportLost(ids []string) {
	if len(ids) == 0 {
		return
	}
	for range ids {
		c.count(entryTrimmed)
	}
	if last := c.lost.logged.Load(); last != nil && time.Since(*last) < logLossEvery {
		return
	}
	c.lost.logged.Store(new(time.Now()))
	c.log(slog.LevelError, "a job is lost: it was trimmed or deleted before its next try", "id", ids[0], "total", c.Stats().Trimmed)
}
