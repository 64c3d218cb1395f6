package enqueue

import (
	"errors"
	"math"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/redis"
)

// Job is one call of a task. Only Task is required. A producer reads a Job and its arguments only
// until Enqueue or EnqueueAsync returns.
type Job struct {
	// Task names the code to run: a Sidekiq class, a Celery task, an asynq type, a BullMQ job name,
	// or the dotted path of a function for RQ.
	Task string

	// Args are the positional arguments, for Sidekiq, Celery and RQ. They are encoded as by
	// encoding/json, and may be nested 98 levels deep. A json.RawMessage is checked, but not decoded.
	// Text that is not UTF-8 is refused. So is a []byte, and a whole float64 stays a float, except
	// inside a struct or a typed slice or map.
	Args []any
	// Kwargs are the named arguments, for Celery and RQ. They are encoded like Args.
	Kwargs map[string]any
	// Payload is the one argument for asynq, which takes any bytes, and for BullMQ, which takes JSON.
	Payload []byte

	// ID is the job's id; by default it is random. asynq, BullMQ and RQ refuse an id that they
	// already hold, but forget it once they remove the job. Sidekiq and Celery do not compare ids.
	ID string
	// Due is the earliest time to run the job. If it is zero or has passed, the job is queued at once.
	Due time.Time
	// Tries is the most times that the job runs if it keeps failing; zero means the framework's
	// default. Celery has no such setting for a job.
	Tries int
	// Timeout limits each run, rounded up to seconds; zero means the framework's default. Sidekiq and
	// BullMQ have no such setting.
	Timeout time.Duration
}

// ErrExists means that the queue already holds a job with that id, so nothing was added. The fate is
// Answered.
var ErrExists = errors.New("enqueue: a job with this id exists")

// FieldError reports a field of a [Job], or an option, that the framework cannot express. Nothing
// was sent. It matches [redis.ErrInvalidArgument] and [fdengine.ErrNotSent].
type FieldError struct {
	Field  string // the name of the field, such as "Timeout"
	Reason string
}

func (e *FieldError) Error() string { return "enqueue: " + e.Field + ": " + e.Reason }

// Is matches [redis.ErrInvalidArgument] and [fdengine.ErrNotSent].
func (e *FieldError) Is(target error) bool {
	return target == redis.ErrInvalidArgument || target == fdengine.ErrNotSent
}

// Fate returns fdengine.NotSent.
func (e *FieldError) Fate() fdengine.Fate { return fdengine.NotSent }

// features are the optional fields of a Job that a framework can express.
type features struct {
	framework                             string
	args, kwargs, payload, tries, timeout bool
}

// lastDue is the latest time that all frameworks can represent.
var lastDue = time.Date(9999, 12, 31, 0, 0, 0, 0, time.UTC)

// check returns a *FieldError for the first field of j that is invalid or unsupported.
func (f *features) check(j *Job) error {
	unsupported := func(field, instead string) error {
		return &FieldError{field, f.framework + " has no such setting for a job" + instead}
	}
	switch {
	case !isText(j.Task):
		return &FieldError{"Task", notText}
	case j.ID != "" && !isText(j.ID):
		return &FieldError{"ID", notText}
	case len(j.Args) > 0 && !f.args:
		return unsupported("Args", "; use Payload")
	case len(j.Kwargs) > 0 && !f.kwargs:
		return unsupported("Kwargs", "")
	case len(j.Payload) > 0 && !f.payload:
		return unsupported("Payload", "; use Args")
	case j.Tries != 0 && !f.tries:
		return unsupported("Tries", "")
	case j.Timeout != 0 && !f.timeout:
		return unsupported("Timeout", "")
	case j.Tries < 0 || j.Tries > math.MaxInt32:
		return &FieldError{"Tries", "must be 0 to 2147483647"}
	case j.Timeout < 0 || j.Timeout > math.MaxInt32*time.Second:
		return &FieldError{"Timeout", "must be 0 to 2147483647 seconds"}
	case j.Due.After(lastDue):
		return &FieldError{"Due", "must be before the end of the year 9999"}
	}
	return nil
}

const notText = "must be UTF-8 text that is not blank"

func isText(s string) bool { return strings.TrimSpace(s) != "" && utf8.ValidString(s) }

// timeoutSeconds returns j.Timeout in seconds, rounded up, or else the framework's default.
func (j *Job) timeoutSeconds(byDefault int64) int64 {
	if j.Timeout == 0 {
		return byDefault
	}
	return int64((j.Timeout + time.Second - 1) / time.Second)
}

// dueBy returns j.Due rounded up to unit, so that a framework with that resolution does not run the
// job early.
func (j *Job) dueBy(unit time.Duration) time.Time { return j.Due.Add(unit - 1).Truncate(unit) }
