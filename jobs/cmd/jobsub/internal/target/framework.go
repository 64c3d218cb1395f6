package target

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"slices"
	"strings"

	"github.com/fdengine/fullduplex/internal/framework"
	jobproducer "github.com/fdengine/fullduplex/internal/framework/producer"
	"github.com/fdengine/fullduplex/internal/queueset"
	"github.com/fdengine/fullduplex/jobs/cmd/jobsub/internal/submit"
	"github.com/fdengine/fullduplex/jobs/cmd/jobsub/internal/task"
	"github.com/fdengine/fullduplex/jobs/internal/redisurl"
)

// This file has what is particular to a Redis target that is the queue of a framework, such as
// Sidekiq, or of a set of queues. Such a target is always idempotent, and its jobs with ids use the
// lane like all others.

// frameworkKinds returns the frameworks that the parameters of s name.
func (s *spec) frameworkKinds() (kinds []*framework.Framework) {
	for _, kind := range framework.All {
		if s.query.Has(kind.Key) {
			kinds = append(kinds, kind)
		}
	}
	return kinds
}

// parseFramework is parseRedis for a URL that names the given frameworks.
func (s *spec) parseFramework(kinds []*framework.Framework) (err error) {
	var targets []string
	for _, kind := range kinds {
		targets = append(targets, kind.Key)
	}
	for _, name := range []string{"list", "stream"} {
		if s.query.Has(name) {
			targets = append(targets, name)
		}
	}
	if len(targets) > 1 {
		s.url.RawQuery = ""
		return fmt.Errorf("%s and %s are both given: want one target in each URL", targets[0], targets[1])
	}
	s.task, err = task.Parse(kinds[0], s.take)
	faults := append([]error{err}, s.unknown(strings.Join(task.Parameters(kinds[0]), ", "), redisurl.Params[:]...)...)
	s.key, s.url.RawQuery = s.task.Queue.Key, s.query.Encode()
	return errors.Join(faults...)
}

// checkFramework validates the options that concern the queue of s.
func (s *spec) checkFramework(o Options) error {
	switch kind := s.task.Framework; {
	case o.Queue != "" && s.task.ManyQueues && queueset.CheckName(o.Queue) != nil:
		return fmt.Errorf("--queue is %q, but the name %w", o.Queue, queueset.CheckName(o.Queue))
	case o.Queue != "" && !s.task.ManyQueues && o.Queue != s.task.Queue.Name:
		return fmt.Errorf("--queue is %q, but %s", o.Queue, s.task.OtherQueue())
	case o.IDs == IDsNever && s.task.Queue.Remember > 0:
		return errors.New("remember= needs the ids of the jobs, but --ids never ignores them: leave out one of the two")
	case o.IDs == IDsAlways && kind.NoColonInID:
		return fmt.Errorf("--ids always makes ids like FILE:LINE, but %s allows no colon in an id", kind.Title)
	}
	return nil
}

// frameworks returns how many of specs are queues of frameworks.
func frameworks(specs []string) (n int) {
	for _, text := range specs {
		if s, _, _ := parseSpec(text); s.task != nil {
			n++
		}
	}
	return n
}

// HasFramework reports whether one of specs is the queue of a framework, which implies
// Options.Idempotent.
func HasFramework(specs []string) bool { return frameworks(specs) > 0 }

// DropsKnownIDs reports whether one of specs drops a job whose id it has, without comparing the payloads.
func DropsKnownIDs(specs []string) bool {
	return slices.ContainsFunc(specs, func(text string) bool {
		s, _, _ := parseSpec(text)
		if s.task == nil {
			return s.scheme == "redis"
		}
		return comparesIDs(s.task)
	})
}

// comparesIDs reports whether the queue of t can drop a job for its id.
func comparesIDs(t *task.Task) bool {
	return t.Framework != framework.Sidekiq && t.Framework != framework.Celery || t.Queue.Remember > 0
}

// TakesSchedule reports whether all the targets support at least a part of submit.Job.Schedule. The
// queue of a framework fails a job that has another part.
func TakesSchedule(specs []string) bool { return CanSchedule(specs) || frameworks(specs) == len(specs) }

// Warnings returns a message for each plain list among specs that seems to belong to a framework, and
// for each queue of a framework whose options are easily wrong.
func Warnings(specs []string) (messages []string) {
	for _, text := range specs {
		s, _, _ := parseSpec(text)
		if s.task != nil && s.task.Queue.Warning != "" {
			messages = append(messages, "warning: "+s.task.Queue.Warning)
		}
		if kind, queue, ok := framework.Lookalike(s.key); ok && s.list {
			messages = append(messages, fmt.Sprintf("warning: list=%s looks like a queue of %s, but list= stores each payload as it is; "+
				"to submit jobs that its workers can run, use %s=%s&task=NAME instead", s.key, kind.Title, kind.Key, url.QueryEscape(queue)))
		}
	}
	return messages
}

// convert returns the call for job. It refuses a job that remember= could not recognize.
func (t *server) convert(job submit.Job) (*task.Call, error) {
	withID := t.ids.deduplicates(job)
	if withID || t.task.Queue.Remember == 0 {
		return t.task.Convert(job, withID)
	}

	remedy := "name its column with --id-column"
	if !t.task.Framework.NoColonInID {
		remedy += ", or pass --ids always"
	}
	return nil, &task.FieldError{Field: "id", Reason: "is missing, so remember= could not keep a second load from adding the job again; " + remedy}
}

// enqueue submits job to the queue of a framework.
func (q *ordered) enqueue(ctx context.Context, job submit.Job, j *orderedJob) error {
	call, err := q.t.convert(job)
	if err != nil {
		return err
	}
	defer call.Release()
	j.queue = q.t.set.find(job.Queue)
	enqueue := q.framework.EnqueueAsync
	j.second = q.t.task.Queue.HasTwoLanes() && q.takesScript(!call.Job.Due.IsZero())
	if j.second {
		enqueue = q.framework.EnqueueScripted
	}
	if err := q.enter(ctx, j); err != nil {
		return err
	}
	if err := enqueue(ctx, &call.Job, j.enqueued); err != nil {
		return q.rejected(ctx, j, q.t.task.Explain(err))
	}
	return nil
}

// warnOf returns the function that passes the notices of a framework's producer to warn, which may be nil.
func (t *server) warnOf(warn func(text string)) func(framework.Notice) {
	return func(n framework.Notice) {
		if warn != nil {
			warn(strings.TrimSuffix(fmt.Sprintf("%s: warning: %s: %s", t.name, n.Text, n.Version), ": "))
		}
	}
}

// existed reports whether err only says that the framework already has a job with that id.
func existed(err error) bool {
	return errors.Is(err, jobproducer.ErrExists)
}

// readFramework calls found with the fingerprint of each job that was added after t.mark, or is not due.
func (t *server) readFramework(ctx context.Context, found func(id, queue, payload []byte)) error {
	each := func(fingerprint []byte) { found(nil, nil, fingerprint) }
	if t.set != nil {
		return t.readSet(ctx, each)
	}
	return t.task.Queue.ReadBack(ctx, t.reader, t.mark, each)
}

// checkDry returns the error with which job would fail unsent, and previews the first job that would not.
func (d *dry) checkDry(job submit.Job) error {
	t := d.Target.(*server)
	call, err := t.convert(job)
	if err != nil {
		return err
	}
	defer call.Release()
	if err := t.task.Queue.Check(&call.Job); err != nil {
		return t.task.Explain(err)
	}
	if d.preview != nil {
		d.preview(t.name, t.task.Queue.Describe(&call.Job))
		d.preview = nil
	}
	return nil
}
