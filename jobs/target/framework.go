package target

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"strconv"
	"strings"

	"github.com/fdengine/fullduplex/enqueue"
	"github.com/fdengine/fullduplex/jobs/internal/framework"
	"github.com/fdengine/fullduplex/jobs/submit"
	"github.com/fdengine/fullduplex/redis"
)

// This file has what is particular to a Redis target that is the queue of a framework, such as
// Sidekiq. Such a target is always idempotent, and its jobs with ids use the lane like all others.

// frameworkKinds returns the frameworks that the parameters of s name.
func (s *spec) frameworkKinds() (kinds []framework.Kind) {
	for _, kind := range framework.Kinds {
		if s.query.Has(string(kind)) {
			kinds = append(kinds, kind)
		}
	}
	return kinds
}

// parseFramework is parseRedis for a URL that names the given frameworks.
func (s *spec) parseFramework(kinds []framework.Kind) (err error) {
	var targets []string
	for _, kind := range append(kinds, "list", "stream") {
		if s.query.Has(string(kind)) {
			targets = append(targets, string(kind))
		}
	}
	if len(targets) > 1 {
		s.url.RawQuery = ""
		return fmt.Errorf("%s and %s are both given: want one target in each URL", targets[0], targets[1])
	}
	s.queue, err = framework.Parse(kinds[0], s.take)
	faults := append([]error{err}, s.unknown(strings.Join(kinds[0].Parameters(), ", "), redisParams[:]...)...)
	s.key, s.url.RawQuery = s.queue.Lists()[0], s.query.Encode()
	return errors.Join(faults...)
}

// checkFramework validates the options that concern the queue of s.
func (s *spec) checkFramework(o Options) error {
	switch kind := s.queue.Kind; {
	case o.Queue != "" && o.Queue != s.queue.Name:
		return fmt.Errorf("--queue is %q, but the target is the queue %q", o.Queue, s.queue.Name)
	case o.IDs == IDsAlways && (kind == framework.BullMQ || kind == framework.RQ):
		return fmt.Errorf("--ids always makes ids like FILE:LINE, but %s allows no colon in an id", kind.Title())
	}
	return nil
}

// frameworks returns how many of specs are queues of frameworks.
func frameworks(specs []string) (n int) {
	for _, text := range specs {
		if s, _, _ := parseSpec(text); s.queue != nil {
			n++
		}
	}
	return n
}

// HasFramework reports whether one of specs is the queue of a framework, which implies
// Options.Idempotent.
func HasFramework(specs []string) bool { return frameworks(specs) > 0 }

// TakesSchedule reports whether all the targets support at least a part of submit.Job.Schedule. The
// queue of a framework fails a job that has another part.
func TakesSchedule(specs []string) bool { return CanSchedule(specs) || frameworks(specs) == len(specs) }

// Warnings returns a message for each plain list among specs that seems to belong to a framework.
func Warnings(specs []string) (messages []string) {
	for _, text := range specs {
		s, _, _ := parseSpec(text)
		if kind, queue, ok := framework.Lookalike(s.key); ok && s.list {
			messages = append(messages, fmt.Sprintf("warning: list=%s looks like a queue of %s, but list= stores each payload as it is; "+
				"to submit jobs that its workers can run, use %s=%s&task=NAME instead", s.key, kind.Title(), kind, url.QueryEscape(queue)))
		}
	}
	return messages
}

// enqueue submits job to the queue of a framework.
func (q *ordered) enqueue(ctx context.Context, job submit.Job, j *orderedJob) error {
	call, err := q.t.queue.Convert(job, q.t.ids.deduplicates(job))
	if err != nil {
		return err
	}
	defer call.Release()
	j.second = q.t.queue.Kind == framework.Sidekiq && !call.Due.IsZero()
	if err := q.enter(ctx, j); err != nil {
		return err
	}
	if err := q.framework.EnqueueAsync(ctx, call.Job, j.added); err != nil {
		return q.rejected(ctx, j, q.t.queue.Explain(err))
	}
	return nil
}

// existed reports whether err only says that the framework already has a job with that id.
func existed(err error) bool {
	return errors.Is(err, enqueue.ErrExists) && !errors.Is(err, redis.ErrUnconfirmed)
}

// readFramework calls found with the fingerprint of each job that was added after t.mark, or is not due.
func (t *server) readFramework(ctx context.Context, found func(id, queue, payload []byte)) error {
	oldest, err := strconv.ParseInt(t.mark, 10, 64)
	if err != nil {
		return fmt.Errorf("mark %q: want a length", t.mark)
	}
	return t.queue.ReadBack(ctx, t.reader, oldest, func(fingerprint []byte) { found(nil, nil, fingerprint) })
}

// checkDry returns the error with which job would fail unsent, and previews the first job that would not.
func (d *dry) checkDry(job submit.Job) error {
	t := d.Target.(*server)
	call, err := t.queue.Convert(job, t.ids.deduplicates(job))
	if err != nil {
		return err
	}
	defer call.Release()
	if err := d.checker.Check(call); err != nil {
		return err
	}
	if d.preview != nil {
		d.preview(t.name, t.queue.Describe(call))
		d.preview = nil
	}
	return nil
}
