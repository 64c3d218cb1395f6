package target

import (
	"fmt"

	"github.com/fdengine/fullduplex/jobs/cmd/jobsub/internal/task"
)

// Title returns a human-readable name for a target, such as `Celery queue "mail"`, without the
// address. It returns "" for an invalid spec.
func Title(spec string) string {
	s, _, err := parseSpec(spec)
	switch {
	case err != nil:
		return ""
	case s.task != nil && s.task.Queue.Set != "":
		return fmt.Sprintf("queue %q of the set %q", s.task.Queue.Name, s.task.Queue.Set)
	case s.task != nil:
		return fmt.Sprintf("%s queue %q", s.task.Framework.Title, s.task.Queue.Name)
	case s.scheme == "embedded":
		return "embedded jobd"
	case s.scheme == "jobd":
		return "jobd"
	case s.scheme == "beanstalk":
		return fmt.Sprintf("beanstalkd tube %q", s.key)
	case s.list:
		return fmt.Sprintf("Redis list %q", s.key)
	}
	return fmt.Sprintf("Redis stream %q", s.key)
}

// TaskOf returns the task that a target's jobs call. It returns nil if spec is invalid or does not
// name a framework's queue.
func TaskOf(spec string) *task.Task {
	s, _, err := parseSpec(spec)
	if err != nil {
		return nil
	}
	return s.task
}
