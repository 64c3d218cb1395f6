package target

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"strconv"

	"github.com/fdengine/fullduplex/beanstalkd"
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/proto/beanstalk"
)

// ErrNoMark means that a target cannot be read back, because the position at which the run's jobs
// begin is unknown.
var ErrNoMark = errors.New("no start position was recorded (the first run had no --verify, or no read permission)")

// The number of commands in one batch of a read-back.
const (
	statsAtOnce = 4096
	peekAtOnce  = 512 // fewer, because each reply holds a body
)

// ReadBack implements Target. beanstalkd cannot list a tube, but its job ids increase. So ReadBack
// puts a marker job, and looks up every id between it and the marker job that the first run put at
// its start. It misses deleted jobs. It uses a separate connection.
//
// A draining server refuses the new marker job. ReadBack then stops once it is past this run's last
// job and has seen many consecutive unused ids.
func (t *tube) ReadBack(ctx context.Context, found func(id, queue, payload []byte)) error {
	return t.readAfter(ctx, t.mark, found)
}

// readAfter calls found for each job whose id is above mark.
func (t *tube) readAfter(ctx context.Context, mark string, found func(id, queue, payload []byte)) (err error) {
	from, err := strconv.ParseUint(mark, 10, 64)
	if err != nil {
		return fmt.Errorf("%s: %w", t.name, ErrNoMark)
	}
	to, err := t.putMark(ctx)
	draining := errors.Is(err, beanstalkd.ErrDraining)
	if draining {
		to = math.MaxUint64
	} else if err != nil {
		return fmt.Errorf("%s: %w", t.name, err)
	}
	c, err := beanstalkd.New(t.options)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, closeAndWait(c)) }()
	last := max(from, t.newest.Load()) // approximate id of the last job known to exist
	for next := from + 1; next < to && (!draining || next < last+maxIDGap); next += statsAtOnce {
		ids, highest, err := t.storedIDs(ctx, c, next, min(next+statsAtOnce, to))
		if err != nil {
			return fmt.Errorf("%s: jobs from %d: %w", t.name, next, err)
		}
		last = max(last, highest)

		for batch := range slices.Chunk(ids, peekAtOnce) {
			if err := t.peek(ctx, c, batch, found); err != nil {
				return fmt.Errorf("%s: jobs from %d: %w", t.name, batch[0], err)
			}
		}
	}
	return nil
}

// maxIDGap is the number of consecutive unused ids after which the read-back of a draining server
// stops. It exceeds the number of jobs in flight with the default window.
const maxIDGap = 8192

// storedIDs returns the ids in the range [from, to) whose jobs are stored in t's tube, and the
// highest id in the range that the server knows, or 0. A peek alone would also find the jobs of
// other tubes, and those that a full binlog refused, which the server keeps in the state "invalid".
func (t *tube) storedIDs(ctx context.Context, c *beanstalkd.Client, from, to uint64) (ids []uint64, highest uint64, _ error) {
	var cmds []fdengine.Command
	for id := from; id < to; id++ {
		cmds = append(cmds, beanstalkd.StatsJob(id))
	}
	errs := make([]error, len(cmds))
	_ = c.DoBatch(ctx, cmds, errs) // the returned error is also in errs

	for i, cmd := range cmds {
		if errors.Is(errs[i], beanstalkd.ErrNotFound) {
			continue
		}
		stats, err := cmd.(*beanstalkd.Cmd).Stats()
		if err := cmp.Or(errs[i], err); err != nil {
			return nil, 0, err
		}

		highest = from + uint64(i)
		name, _ := stats.Text("tube")
		state, _ := stats.Text("state")
		if name == t.options.Tube && state != "invalid" {
			ids = append(ids, highest)
		}
	}
	return ids, highest, nil
}

// peek calls found for each job that has one of the ids.
func (t *tube) peek(ctx context.Context, c *beanstalkd.Client, ids []uint64, found func(id, queue, payload []byte)) error {
	var cmds []fdengine.Command
	for _, id := range ids {
		cmds = append(cmds, beanstalkd.Peek(id))
	}
	errs := make([]error, len(cmds))
	_ = c.DoBatch(ctx, cmds, errs) // the returned error is also in errs
	for i, err := range errs {
		switch {
		case errors.Is(err, beanstalkd.ErrNotFound):
			continue
		case isTruncatedJob(err) && len(cmds) > 1:
			// Reading a truncated job breaks the connection. With two of them in a batch, intact
			// jobs exhaust their retry budgets too. So peek at this job alone to see whether it is
			// truncated.
			if err := t.peek(ctx, c, ids[i:i+1], found); err != nil {
				return err
			}
			continue
		case isTruncatedJob(err):
			found(nil, nil, nil)
			continue
		case err != nil:
			return err
		}
		_, data, err := cmds[i].(*beanstalkd.Cmd).Job()
		if err != nil {
			return err
		}
		t.spec.body.decode(data, found)
	}
	return nil
}

// isTruncatedJob reports whether err means that the server returned a job whose body lacks its terminator.
// beanstalkd has such a job after it was killed while writing the job to its binlog. The job was
// never acknowledged and its body is all zeros. The read-back reports it with empty fields.
func isTruncatedJob(err error) bool {
	var pe *beanstalk.ProtocolError
	return errors.Is(err, fdengine.ErrBudget) && errors.As(err, &pe)
}
