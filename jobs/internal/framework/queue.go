// Package framework adapts jobsub to the queues of Sidekiq, Celery, asynq, BullMQ and RQ. It parses a
// target's parameters, converts input jobs for package enqueue, and reads a queue back.
package framework

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"net/url"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/fdengine/fullduplex/enqueue"
	"github.com/fdengine/fullduplex/redis"
)

// Kind is a framework. Its value is the URL parameter that names a queue of it.
type Kind string

// The frameworks.
const (
	Sidekiq Kind = "sidekiq"
	Celery  Kind = "celery"
	Asynq   Kind = "asynq"
	BullMQ  Kind = "bullmq"
	RQ      Kind = "rq"
)

// Kinds lists all frameworks. It is read-only.
var Kinds = []Kind{Sidekiq, Celery, Asynq, BullMQ, RQ}

// The values of the parameter args.
const (
	argsOne   = "one"
	argsList  = "list"
	argsNamed = "named"
)

// traits is what the parameters of a framework may be.
type traits struct {
	title, task     string   // its name, and what it calls a task
	args            []string // the values of args, if it has that parameter
	texts, switches []string // the options of package enqueue
}

var traitsOf = map[Kind]traits{ // read-only
	Sidekiq: {"Sidekiq", "the job's class", []string{argsOne, argsList}, nil, []string{"class_retry"}},
	Celery:  {"Celery", "the task's name", []string{argsOne, argsList, argsNamed}, []string{"key_prefix"}, nil},
	Asynq:   {"asynq", "the task's type", nil, nil, nil},
	BullMQ:  {"BullMQ", "the job's name", nil, []string{"prefix"}, []string{"remove_on_complete"}},
	RQ:      {"RQ", "the dotted path of a function", []string{argsOne, argsList, argsNamed}, nil, []string{"json"}},
}

// Title returns the framework's name as its makers write it.
func (k Kind) Title() string { return traitsOf[k].title }

// Parameters returns the names of the framework's URL parameters.
func (k Kind) Parameters() []string {
	t, names := traitsOf[k], []string{string(k), "task"}
	if t.args != nil {
		names = append(names, "args")
	}
	return slices.Concat(names, t.texts, t.switches)
}

// Queue is one queue of a framework, and the task that its jobs call. It is immutable.
type Queue struct {
	Kind       Kind
	Name, Task string

	args    string
	options map[string]string // those that differ from their default
}

// Parse returns the queue that a URL's parameters describe, and all their faults. take removes a
// parameter and returns its value.
func Parse(kind Kind, take func(name string) (value string, ok bool, err error)) (*Queue, error) {
	var faults []error
	get := func(name string) string {
		value, _, err := take(name)
		faults = append(faults, err)
		return value
	}
	t := traitsOf[kind]
	q := &Queue{Kind: kind, Name: get(string(kind)), Task: get("task"), args: get("args"), options: map[string]string{}}
	if q.Task == "" {
		faults = append(faults, fmt.Errorf("%s= needs task=, which is %s", kind, t.task))
	}
	switch {
	case q.args == "" || slices.Contains(t.args, q.args):
	case t.args == nil:
		faults = append(faults, fmt.Errorf("args is not for %s, which takes the payload whole", t.title))
	default:
		faults = append(faults, fmt.Errorf("args is %q: want %s, for %s", q.args, strings.Join(t.args, " or "), t.title))
	}
	q.args = cmp.Or(q.args, argsOne)
	for _, name := range t.texts {
		if value := get(name); value != "" {
			q.options[name] = value
		}
	}
	for _, name := range t.switches {
		value := get(name)
		if on, err := strconv.ParseBool(cmp.Or(value, "false")); err != nil {
			faults = append(faults, fmt.Errorf("%s is %q: want true or false", name, value))
		} else if on {
			q.options[name] = "true"
		}
	}
	if err := errors.Join(faults...); err != nil {
		return q, err
	}
	return q, q.validate()
}

// validate checks the names of the queue and the task.
func (q *Queue) validate() error {
	c, err := q.NewChecker()
	if err != nil {
		return err
	}
	return c.check(enqueue.Job{Task: q.Task})
}

// Query returns the canonical parameters of q.
func (q *Queue) Query() string {
	query := string(q.Kind) + "=" + url.QueryEscape(q.Name) + "&task=" + url.QueryEscape(q.Task)
	if q.args != argsOne {
		query += "&args=" + q.args
	}
	for _, name := range slices.Sorted(maps.Keys(q.options)) {
		query += "&" + name + "=" + url.QueryEscape(q.options[name])
	}
	return query
}

func (q *Queue) has(option string) bool { return q.options[option] != "" }

// NewProducer returns a producer for q.
func (q *Queue) NewProducer(c *redis.Client, o redis.ProducerOptions) (p *enqueue.Producer, err error) {
	switch q.Kind {
	case Sidekiq:
		p, err = enqueue.NewSidekiq(c, enqueue.SidekiqOptions{Queue: q.Name, ClassRetry: q.has("class_retry"), Producer: o})
	case Celery:
		p, err = enqueue.NewCelery(c, enqueue.CeleryOptions{Queue: q.Name, KeyPrefix: q.options["key_prefix"], Producer: o})
	case Asynq:
		p, err = enqueue.NewAsynq(c, enqueue.AsynqOptions{Queue: q.Name, Producer: o})
	case BullMQ:
		p, err = enqueue.NewBullMQ(c, enqueue.BullMQOptions{
			Queue: q.Name, Prefix: q.options["prefix"], RemoveOnComplete: q.has("remove_on_complete"), Producer: o,
		})
	case RQ:
		p, err = enqueue.NewRQ(c, enqueue.RQOptions{Queue: q.Name, JSON: q.has("json"), Producer: o})
	}
	return p, q.Explain(err)
}

// lookalikes match the keys of the frameworks' lists, and capture the queue's name. Celery's key is
// just that name.
var lookalikes = map[Kind]*regexp.Regexp{ // read-only
	Sidekiq: regexp.MustCompile(`^queue:(.+)$`),
	Asynq:   regexp.MustCompile(`^asynq:\{(.+)\}:pending$`),
	BullMQ:  regexp.MustCompile(`^(?:bull|\{bull\}):([^:]+)(?::wait|:paused)?$`),
	RQ:      regexp.MustCompile(`^rq:queue:(.+)$`),
}

// Lookalike returns the framework and the queue whose list is named like key, if there is one.
func Lookalike(key string) (kind Kind, queue string, ok bool) {
	for kind, pattern := range lookalikes {
		if m := pattern.FindStringSubmatch(key); m != nil {
			return kind, m[1], true
		}
	}
	return "", "", false
}
