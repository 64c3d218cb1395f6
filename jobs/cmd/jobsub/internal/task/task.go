// Package task turns jobsub's input into calls of one task, in a queue of Sidekiq, Celery, asynq, BullMQ
// or RQ, or of a set of queues. It knows a framework only by its features; the root module's package
// framework has the rest.
package task

import (
	"cmp"
	"net/url"
	"slices"
	"strings"

	"github.com/fdengine/fullduplex/internal/framework"
	"github.com/fdengine/fullduplex/internal/framework/producer"
	"github.com/fdengine/fullduplex/jobs/cmd/jobsub/internal/submit"
	"github.com/fdengine/fullduplex/redis"
)

// The values of the parameter args.
const (
	argsOne   = "one"
	argsList  = "list"
	argsNamed = "named"
)

// argsOf returns the values that args may have for a queue with the features f.
func argsOf(f framework.Features) []string {
	switch {
	case f.Kwargs:
		return []string{argsOne, argsList, argsNamed}
	case f.Args:
		return []string{argsOne, argsList}
	}
	return nil
}

// Parameters returns the names of the URL parameters for f.
func Parameters(f *framework.Framework) []string {
	names := []string{f.Key, "task"}
	if f.Args {
		names = append(names, "args")
	}
	return append(names, f.Parameters()...)
}

// Task is the task that a target's jobs call, and its queue. It is immutable.
type Task struct {
	Name      string // may be empty if the framework has OptionalTask
	Framework *framework.Framework
	Queue     *framework.Queue
	// ManyQueues means that the target is a whole set, without queue=. Each job then goes to its own queue.
	ManyQueues bool

	place   string // the value of the framework's Key
	args    string
	options string // the canonical form of the further parameters
}

// Parse returns the task that a URL's parameters describe, and all their faults. take removes a
// parameter and returns its value. After a fault, the task can be named but not used.
func Parse(f *framework.Framework, take func(name string) (value string, ok bool, err error)) (*Task, error) {
	p := framework.NewParams(take)
	t := &Task{Framework: f, place: p.Take(f.Key), Name: p.Take("task"), args: p.Take("args")}
	if t.Name == "" && !f.OptionalTask {
		p.Faultf("%s= needs task=, which is %s", f.Key, f.TaskNoun)
	}
	q, err := f.Parse(t.place, p)
	switch allowed := argsOf(q.Features); {
	case t.args == "" || err != nil || slices.Contains(allowed, t.args):
	case allowed == nil:
		p.Faultf("args is not for %s, which takes the payload whole", f.Title)
	case t.args == argsNamed && slices.Contains(f.Parameters(), "activejob"):
		p.Faultf("args is %q: want %s, for %s, or add activejob=true for a class of ActiveJob", t.args, strings.Join(allowed, " or "), f.Title)
	default:
		p.Faultf("args is %q: want %s, for %s", t.args, strings.Join(allowed, " or "), f.Title)
	}
	t.args = cmp.Or(t.args, argsOne)
	t.Queue, t.options = q, p.Query()
	t.ManyQueues = f == framework.Stream && !p.Given("queue")
	if err := cmp.Or(p.Err(), t.Explain(err)); err != nil {
		return t, err
	}
	return t, t.Explain(q.Check(&framework.Job{Task: t.Name}))
}

// Query returns the canonical parameters of t.
func (t *Task) Query() string {
	query := t.Framework.Key + "=" + url.QueryEscape(t.place)
	if t.Name != "" {
		query += "&task=" + url.QueryEscape(t.Name)
	}
	if t.args != argsOne {
		query += "&args=" + t.args
	}
	return query + t.options
}

// NewProducer returns a producer for the queue of t.
func (t *Task) NewProducer(c *redis.Client, o redis.ProducerOptions, onNotice func(framework.Notice)) (*producer.Producer, error) {
	p, err := producer.New(c, t.Queue, o, onNotice)
	return p, t.Explain(err)
}

// Fingerprint implements submit.Fingerprinter. It returns nil for a job that cannot be converted.
func (t *Task) Fingerprint(job submit.Job) []byte {
	c, err := t.Convert(job, false)
	if err != nil {
		return nil
	}
	defer c.Release()
	return t.Queue.Fingerprint(&c.Job)
}

// Describe formats job as the call that a worker would run, or returns "" if Convert fails.
func (t *Task) Describe(job submit.Job) string {
	c, err := t.Convert(job, false)
	if err != nil {
		return ""
	}
	defer c.Release()
	return t.Queue.Describe(&c.Job)
}
