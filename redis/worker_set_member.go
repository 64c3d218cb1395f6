package redis

import (
	"context"
	"fmt"
	"math"
	"strconv"
	"strings"
	"time"

	"github.com/fdengine/fullduplex/internal/queueset"
	"github.com/fdengine/fullduplex/redis/internal/stream"
	"github.com/fdengine/fullduplex/redis/internal/worker"
)

// setMember implements worker.Stream for one queue of a set.
type setMember struct{ *workerQueue }

// Open takes a new name each time, since a consumer that resumes under an old one would end its retries' pauses.
func (s *queueSet) Open(queue string, slots *worker.Member) worker.Stream {
	w := s.options.streamWorker(queue).withDefaults()
	q := w.newQueue()
	q.name = strings.Clone(queue)
	q.deadStreamChosen = true
	q.rightsChecked = true

	q.consumer.group.inSet = true
	q.consumer.ofQueue = w.Client.sharedCore().queues.counters(w.Options.Stream)
	q.consumer.state.Feed(slots, true)
	q.consumer.state.Poll(slots.MayClaim)
	return setMember{q}
}

func (m setMember) BeginTurn(rescan bool) { m.consumer.state.BeginTurn(rescan) }

// Reserve finds no job in a queue that was deleted. The check of its next job creates the group again.
func (m setMember) Reserve(ctx context.Context) (worker.Job, error) {
	job, err := m.consumer.reserve(ctx)
	switch {
	case job != nil:
		return &workerJob{queue: m.workerQueue, job: job}, nil
	case codeOf(err) == "NOGROUP":
		return nil, nil
	}
	return nil, err
}

func (m setMember) CheckParking(context.Context) error { return nil }

func (m setMember) Wake(ctx context.Context) (worker.Woken, error) { return m.wake(ctx) }

// completeJobs takes the group, the ids of some entries, and those of their jobs. It leaves an entry alone that is
// another job, as after a failover, and keeps an id in the index that a later job has taken. It writes
// even if no job is left, so that a demoted server refuses it.
var completeJobs = NewScript(workerPrelude + queueset.IsJob + `local count, entries, ids = math.floor(#ARGV / 2), {}, {}
for i, listed in ipairs(redis.call('HMGET', KEYS[2], unpack(ARGV, count + 2))) do
	local entry, id = ARGV[1 + i], ARGV[1 + count + i]
	if listed == entry then ids[#ids + 1] = id end
	if listed == entry or isJob(KEYS[1], entry, id) ~= false then entries[#entries + 1] = entry end
end
local acked = redis.pcall('XACK', KEYS[1], ARGV[1], '0-0', unpack(entries))
if failed(acked) then return refusal(acked) end
if entries[1] then redis.call('XDEL', KEYS[1], unpack(entries)) end
return ids[1] and redis.call('HDEL', KEYS[2], unpack(ids)) or 0`).AllowReplay()

// completeInSet completes jobs, and frees their ids.
func (q *workerQueue) completeInSet(ctx context.Context, jobs []*stream.Reservation) error {
	var named, others []*stream.Reservation
	for _, r := range jobs {
		if r.Fields[queueset.ID] != "" {
			named = append(named, r)
		} else { // it was added by a plain XADD
			others = append(others, r)
		}
	}
	if len(others) > 0 {
		if err := q.consumer.group.complete(ctx, true, others...); err != nil || len(named) == 0 {
			return err
		}
	}

	key := q.options.Options.Stream
	cmd := completeJobs.Eval([]string{key, key + queueset.Index}, queueset.Group)
	for _, r := range named {
		cmd.Arg(r.ID)
	}
	for _, r := range named {
		cmd.Arg(r.Fields[queueset.ID])
	}
	return q.options.Client.Do(ctx, RefusedWhole{cmd})
}

// inSet reports whether q is a queue of a set.
func (q *workerQueue) inSet() bool { return q.name != "" }

// ID returns the id that the handler sees. A job of a set that has none goes by that of its entry.
func (j *workerJob) ID() string {
	if j.queue.inSet() && j.job.Fields[queueset.ID] != "" {
		return j.job.Fields[queueset.ID]
	}
	return j.job.ID
}

// maxDue is the last due time, in the year 9999.
const maxDue = 253402300799999

func (j *workerJob) Due() (time.Time, error) {
	if !j.queue.inSet() {
		return time.Time{}, nil
	}
	text, stated := j.job.Fields[queueset.Due]
	if !stated {
		return time.Time{}, nil
	}

	milliseconds, err := strconv.ParseFloat(text, 64)
	if inRange := milliseconds >= 0 && milliseconds <= maxDue; err != nil || !inRange {
		return time.Time{}, fmt.Errorf("the field %s is %.60q, it must be a Unix time in milliseconds", queueset.Due, text)
	}
	return time.UnixMilli(int64(math.Ceil(milliseconds))), nil
}
