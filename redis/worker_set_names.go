package redis

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/queueset"
	"github.com/fdengine/fullduplex/redis/internal/worker"
)

// queueSet implements worker.Set. The commands that an idle worker repeats take the dedicated connection on
// which it waits. On the shared one, they would hold up the client's reads while writes are paused.
type queueSet struct {
	options QueueWorker
	keys    queueset.Set

	// The goroutine that calls Take owns these.
	rightsChecked bool
	history       string // of the last ClaimRebuild that succeeded; Rebuild reads it

	hasTaken atomic.Bool
}

// takeQueues takes the arguments of worker.Set.Take. It returns the lease, the numbers of all queues and of the
// announced ones, and the leased names.
var takeQueues = NewScript(queueset.Prelude + `local time = redis.call('TIME')
local announced = redis.call('ZRANGEBYSCORE', names, '-inf', '0', 'LIMIT', '0', ARGV[1])
local due = redis.call('ZRANGEBYSCORE', names, '(0', after(0, time), 'LIMIT', '0', ARGV[1])
local lease, words = after(ARGV[2], time), {}
local result = {lease, tostring(redis.call('ZCOUNT', names, '-inf', '1e15')), tostring(#announced)}
for _, list in ipairs({announced, due}) do
	for _, queue in ipairs(list) do
		table.insert(result, queue)
		table.insert(words, lease)
		table.insert(words, queue)
	end
end
if #words > 0 then redis.call('ZADD', names, unpack(words)) end
return result`)

// scheduleQueues takes a lease, the names of queues, and as many delays.
var scheduleQueues = NewScript(queueset.Prelude + `local time, count, words = redis.call('TIME'), math.floor(#ARGV / 2), {}
for i, score in ipairs(redis.call('ZMSCORE', names, unpack(ARGV, 2, 1 + count))) do
	local queue, delay = ARGV[1 + i], tonumber(ARGV[1 + count + i])
	if score and tonumber(score) == tonumber(ARGV[1]) then
		if delay < 0 then
			redis.call('ZREM', names, queue)
		else
			table.insert(words, after(delay, time))
			table.insert(words, queue)
		end
	end
end
return #words > 0 and redis.call('ZADD', names, unpack(words)) or 0`).AllowReplay()

var announceQueues = NewScript(queueset.Announce).AllowReplay()

// workerCommands are the commands without which a QueueWorker would stall, or repeat its jobs.
var workerCommands = []string{
	"TIME", "SCAN 0", "EXISTS KEY", "GET KEY", "SET KEY v", "BLPOP KEY 0", "LPUSH KEY v", "LTRIM KEY 0 0",
	"HGET KEY f", "HMGET KEY f", "HSET KEY f v", "HDEL KEY f",
	"ZADD KEY 0 m", "ZREM KEY m", "ZCOUNT KEY 0 0", "ZMSCORE KEY m", "ZRANGEBYSCORE KEY 0 0",
	"XADD KEY * f v", "XDEL KEY 0-0", "XLEN KEY", "XRANGE KEY - +", "XREVRANGE KEY + -", "XINFO GROUPS KEY", "XGROUP CREATE KEY g 0",
	"XREADGROUP GROUP g c STREAMS KEY >", "XPENDING KEY g", "XCLAIM KEY g c 0 0-0", "XACK KEY g 0-0",
}

// checkRights names a missing right before the first job. Later it would only be one queue's error.
func (s *queueSet) checkRights(ctx context.Context) error {
	denied, err := askRights(ctx, s.options.Client, s.keys.Names(), s.keys.Names(), workerCommands...)
	if err == nil && denied != "" && denied != unknownRights {
		return answeredWith(fmt.Errorf("NOPERM the user may not run a command such as %q; docs/queues/SETS.md has the ACL", denied))
	}
	return err
}

// wrap adds the set to a non-nil error. Once the setup has worked, a plain ERR is a limit of the service.
func (s *queueSet) wrap(err error) error {
	if err == nil {
		return nil
	}

	wrapped := fmt.Errorf("redis: the set of queues %q: %w", s.keys, err)
	if s.hasTaken.Load() && codeOf(err) == "ERR" {
		return outageError{wrapped}
	}
	return wrapped
}

func (s *queueSet) Take(ctx context.Context, limit int, d time.Duration) (worker.Taken, error) {
	if !s.rightsChecked {
		if err := s.checkRights(ctx); err != nil {
			return worker.Taken{}, s.wrap(err)
		}
		s.rightsChecked = true
	}

	cmd := takeQueues.Eval([]string{s.keys.Names()}, limit, d.Milliseconds())
	if err := s.options.Client.Blocking(ctx, cmd); err != nil {
		return worker.Taken{}, s.wrap(err)
	}
	words, err := cmd.Strings()
	if err != nil || len(words) < 3 {
		return worker.Taken{}, s.wrap(errors.Join(errIncompleteReply, err))
	}
	s.hasTaken.Store(true)

	queues, _ := strconv.Atoi(words[1])
	announced, _ := strconv.Atoi(words[2])
	names := words[3:]
	announced = min(max(announced, 0), len(names))
	return worker.Taken{Announced: names[:announced], Due: names[announced:], Lease: words[0], Queues: queues}, nil
}

var errIncompleteReply = outageError{errors.New("redis: the reply of a script is incomplete")}

func (s *queueSet) Schedule(ctx context.Context, lease string, delays map[string]time.Duration) error {
	cmd := scheduleQueues.Eval([]string{s.keys.Names()}, lease)
	times := make([]int64, 0, len(delays))
	for queue, delay := range delays {
		cmd.Arg(queue)
		times = append(times, delay.Milliseconds())
	}
	for _, milliseconds := range times {
		cmd.ArgInt(milliseconds)
	}
	return s.wrap(s.options.Client.Do(ctx, RefusedWhole{cmd}))
}

func (s *queueSet) Announce(ctx context.Context, queues ...string) error {
	return s.wrap(announce(ctx, s.options.Client, s.keys, queues...))
}

// announce makes queues due for a check, and wakes a worker even if there are none.
func announce(ctx context.Context, c *Client, set queueset.Set, queues ...string) error {
	for first := true; first || len(queues) > 0; first = false {
		n := min(len(queues), queueset.MaxAnnounced)
		cmd := announceQueues.Eval([]string{set.Names(), set.Wakeups()}).texts(queues[:n])
		if err := c.Do(ctx, RefusedWhole{cmd}); err != nil {
			return err
		}
		queues = queues[n:]
	}
	return nil
}

// Await waits for a random time, or of workers that started together the same one would always take a queue.
func (s *queueSet) Await(ctx context.Context) (woken bool, _ error) {
	cmd := NewCmd("BLPOP", s.keys.Wakeups(), fmt.Sprintf("%.2f", 0.7+0.3*rand.Float64()))
	if err := s.options.Client.Blocking(ctx, cmd); err != nil {
		return false, s.wrap(err)
	}
	popped, _ := cmd.Strings() // a null reply is a timeout
	return len(popped) > 0, nil
}

func (s *queueSet) Shard(queue string) *fdengine.Engine {
	return s.options.Client.backend.primaryOf([]byte(s.keys.Stream(queue))).engine
}

func (s *queueSet) Classify(err error) worker.Failure {
	return classifyForWorker(s.options.Client, err)
}

func (s *queueSet) Log(level slog.Level, msg string, args ...any) {
	s.options.Client.sharedCore().options.Engine.Logger.Log(level, msg, append([]any{"set", s.options.Set}, args...)...)
}
