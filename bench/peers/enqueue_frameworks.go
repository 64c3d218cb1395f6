package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/hibiken/asynq"

	"github.com/fdengine/fullduplex/enqueue"
	"github.com/fdengine/fullduplex/redis"
)

// These loads add jobs to the queues of frameworks. If a load has ids, the producer remembers them, and
// asynq's client sets a retention.

const forgetful = "without Remember"

var rememberContenders = []contender{asynqContenders[0], {name: forgetful, open: func(addr string, l load) (client, error) {
	return openProducerOf(addr, l, 0)
}}}

var remembering = slices.Concat(
	group(asynqContenders, standard, load{name: "Enqueue with Remember, 64 callers", callers: 64, ids: true}),
	group(rememberContenders, standard,
		load{name: "Remember, asynq, to no Remember", callers: 64, ids: true},
		load{name: "Remember, BullMQ, to no Remember", callers: 64, ids: true, framework: "BullMQ"},
		load{name: "Remember, RQ, to no Remember", callers: 64, ids: true, framework: "RQ"},
	),
)

// frameworkSweep runs only if LOADS has the word sweep. Only asynq has a client in Go to compare with.
var frameworkSweep = func() (loads []load) {
	for _, framework := range []string{"asynq", "Sidekiq", "Celery", "BullMQ", "RQ"} {
		contenders := rememberContenders
		if framework == "asynq" {
			contenders = asynqContenders
		}
		for _, l := range slices.Concat(
			group(contenders, standard,
				load{name: "1 caller", callers: 1}, load{name: "8 callers", callers: 8}, load{name: "512 callers", callers: 512},
				load{name: "10 queues", callers: 64, queues: 10}, load{name: "100 KB", callers: 64, size: largeJob}),
			group(contenders, longWarmUp, load{name: "10,000 queues", callers: 64, queues: 10_000}),
			group(contenders, slowLink, load{name: "20 ms", server: "20 ms", callers: 64}),
		) {
			l.name = fmt.Sprintf("sweep, %s, %s", framework, l.name)
			l.framework, l.ids = framework, true
			loads = append(loads, l)
		}
	}
	return loads
}()

func queueNames(l load) []string { return destination{queues: l.queues}.keys() }

// setField sets a field by its name, and reports whether it exists. A baseline may lack it.
func setField[S, V any](of *S, name string, value V) bool {
	field := reflect.ValueOf(of).Elem().FieldByName(name)
	if field.IsValid() {
		field.Set(reflect.ValueOf(value))
	}
	return field.IsValid()
}

func construct[O any](newProducer func(*redis.Client, O) (*enqueue.Producer, error)) producerMaker {
	return func(c *redis.Client, queue string, remember time.Duration) (*enqueue.Producer, error) {
		var o O
		setField(&o, "Queue", queue)
		setField(&o, "Remember", remember)
		return newProducer(c, o)
	}
}

type producerMaker func(c *redis.Client, queue string, remember time.Duration) (*enqueue.Producer, error)

var producerMakers = map[string]producerMaker{
	"asynq": construct(enqueue.NewAsynq), "BullMQ": construct(enqueue.NewBullMQ), "Celery": construct(enqueue.NewCelery),
	"RQ": construct(enqueue.NewRQ), "Sidekiq": construct(enqueue.NewSidekiq),
}

func openEnqueue(addr string, l load) (client, error) {
	if l.ids {
		return openProducerOf(addr, l, time.Hour)
	}
	return openProducerOf(addr, l, 0)
}

// openProducerOf uses one producer for all queues, or one for each if jobs cannot name their queue.
func openProducerOf(addr string, l load, remember time.Duration) (client, error) {
	c, stop, err := destination{addr: addr}.client()
	if err != nil {
		return client{}, err
	}

	framework, queues := cmp.Or(l.framework, "asynq"), queueNames(l)
	producers, jobs := make([]*enqueue.Producer, len(queues)), make([]enqueue.Job, len(queues))
	for i, queue := range queues {
		jobs[i].Task, producers[i] = "deliver", producers[0]
		if i == 0 || !setField(&jobs[i], "Queue", queue) {
			if producers[i], err = producerMakers[framework](c, queue, remember); err != nil {
				return client{}, errors.Join(err, stop())
			}
		}
	}

	var contents []enqueue.Job
	for _, value := range l.values() {
		if framework == "asynq" || framework == "BullMQ" {
			contents = append(contents, enqueue.Job{Payload: []byte(`"` + value[2:] + `"`)})
		} else {
			contents = append(contents, enqueue.Job{Args: []any{value}})
		}
	}
	return feeder(addr, l, stop, func(queue int, id string) error {
		job, content := jobs[queue], contents[l.pickValue()]
		job.Args, job.Payload = content.Args, content.Payload
		job.ID = id
		_, err := producers[queue].Enqueue(context.Background(), job)
		return err
	}), nil
}

func openAsynqClient(addr string, l load) (client, error) {
	var server asynq.RedisConnOpt = asynq.RedisClientOpt{Addr: addr}
	if l.server == "cluster" {
		server = asynq.RedisClusterClientOpt{Addrs: strings.Split(addr, ",")}
	}
	c := asynq.NewClient(server)
	queues, payload := queueNames(l), []byte(l.value())
	return feeder(addr, l, c.Close, func(queue int, id string) (err error) {
		if l.ids {
			_, err = c.Enqueue(asynq.NewTask("deliver", payload), asynq.Queue(queues[queue]), asynq.TaskID(id), asynq.Retention(time.Hour))
		} else {
			_, err = c.Enqueue(asynq.NewTask("deliver", payload), asynq.Queue(queues[queue]))
		}
		return err
	}), nil
}

// drainFrameworkScript deletes all keys but the lanes and the sets of queues, and returns the number of jobs in
// the lists. Jobs with a hash count only if the server had as many hashes. A replica has none.
const drainFrameworkScript = `if not string.find(redis.call('INFO', 'replication'), 'role:master') then return 0 end
local listed, hashes = 0, 0
for _, key in ipairs(redis.call('KEYS', '*')) do
	local kind = redis.call('TYPE', key).ok
	if kind == 'list' then listed = listed + redis.call('LLEN', key) end
	if kind == 'hash' then hashes = hashes + 1 end
	if kind ~= 'set' and not string.find(key, ':producer:', 1, true) then redis.call('DEL', key) end
end
return hashes > 0 and math.min(listed, hashes) or listed`

// drainFrameworks runs drainFrameworkScript on each node of addr, and checks the sum.
func drainFrameworks(addr string, want int64) error {
	var sum int64
	for node := range strings.SplitSeq(addr, ",") {
		reply, _, err := askNodes([]string{node}, "EVAL", drainFrameworkScript, "0")
		if err != nil {
			return err
		}
		n, _ := reply.(int64)
		sum += n
	}

	if sum != want {
		return fmt.Errorf("the server has %d of %d jobs", sum, want)
	}
	return nil
}

// feeder returns a client whose callers repeat add, which adds a job to one of queueNames(l). id is empty
// unless the load has ids.
func feeder(addr string, l load, stop func() error, add func(queue int, id string) error) client {
	var ids atomic.Int64
	return client{
		caller: func(i int) func() error {
			return func() error {
				if l.ids {
					return add(l.queue(i), "row-"+strconv.FormatInt(ids.Add(1), 10))
				}
				return add(l.queue(i), "")
			}
		},
		verify: func(want int64) error { return drainFrameworks(addr, want) },
		close:  stop,
	}
}
