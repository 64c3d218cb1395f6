package task

import (
	"bytes"
	"cmp"
	"encoding/json"
	tokens "encoding/json/jsontext"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"
	"unicode/utf8"

	"github.com/fdengine/fullduplex/carry"
	"github.com/fdengine/fullduplex/internal/framework"
	"github.com/fdengine/fullduplex/internal/jsontext"
	"github.com/fdengine/fullduplex/jobs/cmd/jobsub/internal/submit"
)

// FieldError reports a field of an input job, or a parameter of the target, that the framework cannot
// honour. Nothing was sent.
type FieldError struct{ Field, Reason string }

func (e *FieldError) Error() string { return e.Field + ": " + e.Reason }

// Fate returns carry.NotSent.
func (e *FieldError) Fate() carry.Fate { return carry.NotSent }

// inputNames maps the fields of package enqueue to their names in jobsub. It is read-only.
var inputNames = map[string]string{
	"Task": "task", "Args": "payload", "Kwargs": "payload", "Payload": "payload", "ID": "id", "Due": "due", "Tries": "tries",
	"Timeout": "timeout_ms", "Prefix": "prefix", "ClassRetry": "class_retry", "Priority": "priority",
	"PrioritySep": "priority_sep",
}

// Explain converts a *framework.FieldError to a *FieldError. It returns other errors unchanged.
func (t *Task) Explain(err error) error {
	if e, ok := errors.AsType[*framework.FieldError](err); ok {
		reason := e.Reason
		if e.Field == "ID" {
			reason += "; --ids never gives the jobs random ids instead"
		}
		if e.Field == "Queue" && t.namesQueueApart() {
			return &FieldError{"queue", reason}
		}
		return &FieldError{cmp.Or(inputNames[e.Field], t.Framework.Key), reason}
	}
	return err
}

// namesQueueApart reports whether the queue has a parameter of its own, beside the framework's Key.
func (t *Task) namesQueueApart() bool { return slices.Contains(t.Framework.Parameters(), "queue") }

// OtherQueue returns the reason why t takes no job for another queue. It follows a "but".
func (t *Task) OtherQueue() string {
	reason := fmt.Sprintf("the target is the queue %q", t.Queue.Name)
	if t.namesQueueApart() {
		reason += "; leave out the target's queue= to send each job to the queue that it names"
	}
	return reason
}

// Call is an input job in the form that a producer takes. It refers to the job's payload, and to
// buffers that Release passes on to a later Call.
type Call struct {
	framework.Job

	args    []any
	kwargs  map[string]any
	text    []byte
	source  bytes.Buffer
	decoder tokens.Decoder
}

var calls = sync.Pool{New: func() any { return &Call{kwargs: map[string]any{}} }}

// maxKept is the size in bytes of the largest buffer that a released Call keeps.
const maxKept = 64 << 10

// Release ends the use of c.
func (c *Call) Release() {
	if cap(c.text) <= maxKept {
		clear(c.args)
		clear(c.kwargs)
		c.Job = framework.Job{}
		c.args = c.args[:0]
		c.source = bytes.Buffer{}
		calls.Put(c)
	}
}

// Convert returns the call for job, with the job's id if withID is set. A due time that has passed
// becomes zero, unless the task can read it. The error is a *FieldError; the producer checks further fields.
func (t *Task) Convert(job submit.Job, withID bool) (*Call, error) {
	c := calls.Get().(*Call)
	c.Task = t.Name
	if t.ManyQueues {
		c.Queue = string(job.Queue)
	}
	if withID {
		c.ID = string(job.ID)
	}
	if err := cmp.Or(t.setOptions(c, job), t.setArguments(c, job)); err != nil {
		c.Release()
		return nil, err
	}
	return c, nil
}

func (t *Task) setOptions(c *Call, job submit.Job) error {
	switch s := job.Schedule; {
	case job.OwnQueue && !t.ManyQueues && string(job.Queue) != t.Queue.Name:
		return &FieldError{"queue", fmt.Sprintf("the job is for %.60q, but %s", job.Queue, t.OtherQueue())}
	case s == nil:
	case s.Priority != 0:
		return t.notForOneJob("priority", "priority")
	case s.Backoff != 0:
		return t.notForOneJob("backoff_ms", "job_options")
	default:
		c.Tries, c.Timeout = s.Tries, s.Timeout
		if t.Framework.PastDue || s.Due.After(time.Now()) {
			c.Due = s.Due
		}
	}
	return nil
}

// notForOneJob refuses a field of an input job. parameter sets it for all jobs, if the framework has it.
func (t *Task) notForOneJob(field, parameter string) error {
	reason := "jobsub cannot set it for " + t.Framework.Title
	if slices.Contains(t.Framework.Parameters(), parameter) {
		reason += ", except for all jobs with the target's " + parameter + "="
	}
	return &FieldError{field, reason}
}

func (t *Task) setArguments(c *Call, job submit.Job) error {
	value := job.Payload
	if !job.JSON && !t.Framework.Binary {
		if !utf8.Valid(value) {
			return &FieldError{"payload", "the line is not UTF-8"}
		}
		c.text = jsontext.AppendString(c.text[:0], string(value))
		value = c.text
	}
	isObject, isArray := bytes.HasPrefix(value, []byte("{")), bytes.HasPrefix(value, []byte("["))
	switch {
	case t.Framework.Payload:
		c.Payload = value
	case t.args == argsOne:
		if isObject && t.Queue.MarksObjects {
			marked, err := framework.AppendMarked(c.text[:0], value, job.Row)
			if err != nil {
				return t.Explain(err)
			}
			c.text, value = marked, marked
		}
		c.args = append(c.args, json.RawMessage(value))
		c.Args = c.args
	case t.args == argsList && !isArray && !job.Row:
		return &FieldError{"payload", "args=list needs a JSON array or a table row; a --payload must be an array"}
	case t.args == argsList && job.Unnamed:
		return &FieldError{"payload", "the row has a value in a column without a name, which has no position in args=list; name that column in the header"}
	case t.args == argsNamed && !isObject:
		return &FieldError{"payload", "args=named needs a JSON object or a table row; a --payload must be an object"}
	default:
		if err := c.split(value, t.args == argsNamed); err != nil {
			return &FieldError{"payload", err.Error()}
		}
	}
	return nil
}

// split makes the members of a JSON array or object the arguments of c, without decoding them.
func (c *Call) split(value []byte, named bool) error {
	c.source = *bytes.NewBuffer(value)
	d := &c.decoder
	d.Reset(&c.source, tokens.AllowDuplicateNames(true), tokens.AllowInvalidUTF8(true)) // the producer checks the values
	next := func() ([]byte, error) {
		member, err := d.ReadValue()
		end := int(d.InputOffset())
		return value[end-len(member) : end], err
	}
	if _, err := d.ReadToken(); err != nil {
		return err
	}
	for kind := d.PeekKind(); kind != ']' && kind != '}'; kind = d.PeekKind() {
		if value[0] == '{' {
			name, err := next()
			if err == nil && named {
				c.text, err = tokens.AppendUnquote(c.text[:0], name)
			}
			if err != nil {
				return err
			}
		}
		member, err := next()
		if err != nil {
			return err
		}
		if named {
			c.kwargs[string(c.text)] = json.RawMessage(member)
		} else {
			c.args = append(c.args, json.RawMessage(member))
		}
	}
	c.Args, c.Kwargs = c.args, c.kwargs
	return nil
}
