package workers

import (
	"encoding/json"
	"strings"
	"time"

	"github.com/fdengine/fullduplex/enqueue"
	"github.com/fdengine/fullduplex/redis"
)

const queue = "mail"

// settings configure both a framework's program and our producer.
type settings struct {
	Addr             string          `json:"addr"`
	Cluster          bool            `json:"cluster"`
	Queue            string          `json:"queue"`
	Concurrency      int             `json:"concurrency"`
	Volume           bool            `json:"volume"`           // Celery, RQ: keep no results
	Prefix           string          `json:"prefix"`           // Celery, BullMQ
	JSON             bool            `json:"json"`             // RQ
	RemoveOnComplete bool            `json:"removeOnComplete"` // BullMQ
	Unversioned      bool            `json:"unversioned"`      // BullMQ: the client does not record its version
	ActiveJob        bool            `json:"activeJob"`        // Sidekiq
	Priority         int             `json:"priority"`         // Celery, BullMQ
	PrioritySep      string          `json:"prioritySep"`      // Celery: the workers then read all ten steps
	JobOptions       json.RawMessage `json:"jobOptions"`       // BullMQ: the client's defaultJobOptions

	bullmq     enqueue.BullMQOptions // the same as JobOptions, for our producer
	classRetry bool                  // Sidekiq
	remember   time.Duration
	producer   redis.ProducerOptions
}

type framework struct {
	name        string
	program     string // the file in testdata
	list, push  string // the key of the waiting jobs, and the command that adds one
	hash        string // the prefix of a job's key; empty if the job is an element of the list
	newProducer func(*redis.Client, settings) (*enqueue.Producer, error)
}

var (
	sidekiq = &framework{
		name: "sidekiq", program: "sidekiq_app.rb", list: "queue:" + queue, push: "LPUSH",
		newProducer: func(c *redis.Client, s settings) (*enqueue.Producer, error) {
			return enqueue.NewSidekiq(c, enqueue.SidekiqOptions{Queue: s.Queue, ActiveJob: s.ActiveJob, ClassRetry: s.classRetry, Remember: s.remember, Producer: s.producer})
		},
	}
	celery = &framework{
		name: "celery", program: "celery_app.py", list: queue, push: "LPUSH",
		newProducer: func(c *redis.Client, s settings) (*enqueue.Producer, error) {
			return enqueue.NewCelery(c, enqueue.CeleryOptions{Queue: s.Queue, KeyPrefix: s.Prefix, Priority: s.Priority, PrioritySep: s.PrioritySep, Remember: s.remember, Producer: s.producer})
		},
	}
	asynq = &framework{
		name: "asynq", list: "asynq:{" + queue + "}:pending", push: "LPUSH", hash: "asynq:{" + queue + "}:t:",
		newProducer: func(c *redis.Client, s settings) (*enqueue.Producer, error) {
			return enqueue.NewAsynq(c, enqueue.AsynqOptions{Queue: s.Queue, Remember: s.remember, Producer: s.producer})
		},
	}
	bullmq = &framework{
		name: "bullmq", program: "bullmq_app.js", list: "bull:" + queue + ":wait", push: "LPUSH", hash: "bull:" + queue + ":",
		newProducer: func(c *redis.Client, s settings) (*enqueue.Producer, error) {
			o := s.bullmq
			o.Queue = s.Queue
			o.Prefix = s.Prefix
			o.RemoveOnComplete = s.RemoveOnComplete
			o.Priority = s.Priority
			o.Remember, o.Producer = s.remember, s.producer
			return enqueue.NewBullMQ(c, o)
		},
	}
	rq = &framework{
		name: "rq", program: "rq_app.py", list: "rq:queue:" + queue, push: "RPUSH", hash: "rq:job:",
		newProducer: func(c *redis.Client, s settings) (*enqueue.Producer, error) {
			return enqueue.NewRQ(c, enqueue.RQOptions{Queue: s.Queue, JSON: s.JSON, Remember: s.remember, Producer: s.producer})
		},
	}

	all        = []*framework{sidekiq, celery, asynq, bullmq, rq}
	frameworks = map[string]*framework{"sidekiq": sidekiq, "celery": celery, "asynq": asynq, "bullmq": bullmq, "rq": rq}
)

// task returns the name by which the framework's worker knows a task.
func (f *framework) task(name string) string {
	switch f {
	case sidekiq:
		return strings.ToUpper(name[:1]) + name[1:]
	case rq:
		return "rq_tasks." + name
	}
	return name
}

// hasPayload reports whether a job has one payload instead of arguments.
func (f *framework) hasPayload() bool { return f == asynq || f == bullmq }

// job returns a job whose only argument, or whose payload, is the JSON text value.
func (f *framework) job(task, value string) enqueue.Job {
	if f.hasPayload() {
		return enqueue.Job{Task: f.task(task), Payload: []byte(value)}
	}
	return enqueue.Job{Task: f.task(task), Args: []any{json.RawMessage(value)}}
}
