package target

import (
	"fmt"

	"github.com/fdengine/fullduplex/jobs/internal/task"
)

// Title names a target for a person, as in `Celery queue "mail"`, without its address. It returns "" for
// an invalid spec.
func Title(spec string) string {
	s, _, err := parseSpec(spec)
	switch {
	case err != nil:
		return ""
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

// TaskOf returns the task that a target's jobs call, or nil unless spec is the valid queue of a framework.
func TaskOf(spec string) *task.Task {
	s, _, err := parseSpec(spec)
	if err != nil {
		return nil
	}
	return s.task
}
