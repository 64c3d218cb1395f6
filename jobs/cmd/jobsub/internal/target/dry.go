package target

import (
	"context"
	"sync/atomic"

	"github.com/fdengine/fullduplex/jobs/cmd/jobsub/internal/submit"
	"github.com/fdengine/fullduplex/jobs/cmd/jobsub/internal/task"
)

// dry is the target of a dry run. It accepts jobs and counts their payload bytes, but sends
// nothing.
type dry struct {
	Target // not connected; used only for Traits and Parts
	body   body
	bytes  *atomic.Int64

	task    *task.Task                // nil unless the target is the queue of a framework
	preview func(target, call string) // nil after the first job
}

// Plan returns a dry-run version of the target that specs describe. It connects to nothing, accepts
// jobs without sending them, and adds the size of each payload to payload.
func Plan(specs []string, o Options) (t submit.Target, parts []Part, payload *atomic.Int64, err error) {
	parsed, err := check(specs, o)
	if err != nil {
		return nil, nil, nil, err
	}
	payload = new(atomic.Int64)
	var ts []Target
	for _, s := range parsed {
		d := &dry{bytes: payload, body: s.body, task: s.task, preview: o.Preview}
		switch s.scheme {
		case "embedded", "jobd":
			d.Target = s.controller(o)
		case "redis":
			if d.Target, err = s.server(o); err != nil {
				return nil, nil, nil, err
			}
		default:
			d.Target = &tube{name: s.name(), spec: s}
		}
		ts = append(ts, d)
		parts = append(parts, d.Parts()...)
	}
	if o.Failover {
		return newFailover(ts), parts, payload, nil
	}
	if len(ts) == 1 {
		return ts[0], parts, payload, nil
	}
	return newSpread(ts, o), parts, payload, nil
}

// Submit implements submit.Target.
func (d *dry) Submit(_ context.Context, job submit.Job, t *submit.Ticket, done submit.Done) error {
	if d.body == bodyJob && !job.JSON {
		return ErrBody
	}
	if d.task != nil {
		if err := d.checkDry(job); err != nil {
			return err
		}
	}
	d.bytes.Add(int64(len(job.Payload)))
	done.Done(t, nil)
	return nil
}

// Shutdown implements submit.Target.
func (d *dry) Shutdown(context.Context) error { return nil }

// Flush implements submit.Target.
func (d *dry) Flush(context.Context) {}

// Backlog implements submit.Target.
func (d *dry) Backlog(context.Context) (int64, error) { return 0, nil }

// Close implements Target.
func (d *dry) Close() error { return nil }
