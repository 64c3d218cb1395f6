package target

import (
	"context"
	"errors"
	"fmt"
	"math"
	"strconv"

	"github.com/fdengine/fullduplex/beanstalkd"
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/proto/beanstalk"
)

// ErrNoMark: a target cannot be read back, since nothing tells where the jobs of the run begin.
var ErrNoMark = errors.New("no start position was recorded (the first run had no --verify, or no read permission)")

// peekAtOnce is how many jobs are looked at in one go.
const peekAtOnce = 512

// ReadBack implements Target. A beanstalkd has no way to list a tube, but its ids rise: each between the mark and
// now is looked at. Jobs that somebody has deleted are not seen; those of other tubes that were put meanwhile are.
// It uses a connection of its own. A server that drains does not say where now is: there it ends behind the last job
// of this run where many ids in a row have none.
func (t *tube) ReadBack(ctx context.Context, found func(id, queue, payload []byte)) (err error) {
	from, err := strconv.ParseUint(t.mark, 10, 64)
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
	defer func() { err = errors.Join(err, end(c)) }()
	last := max(from, t.newest.Load()) // job that was seen
	for next := from + 1; next < to && (!draining || next < last+manyIDs); next += peekAtOnce {
		err := t.peek(ctx, c, next, min(next+peekAtOnce, to), func(id, queue, payload []byte) {
			last = max(last, next)
			found(id, queue, payload)
		})
		if err != nil {
			return fmt.Errorf("%s: jobs from %d: %w", t.name, next, err)
		}
	}
	return nil
}

// manyIDs are more than belong to jobs in flight, unless the window was made larger.
const manyIDs = 8192

// peek looks at the jobs from one id up to before another.
func (t *tube) peek(ctx context.Context, c *beanstalkd.Client, from, to uint64, found func(id, queue, payload []byte)) error {
	var cmds []fdengine.Command
	for id := from; id < to; id++ {
		cmds = append(cmds, beanstalkd.Peek(id))
	}
	errs := make([]error, len(cmds))
	_ = c.DoBatch(ctx, cmds, errs) // its error is one of errs
	for i, err := range errs {
		switch {
		case errors.Is(err, beanstalkd.ErrNotFound):
			continue
		case torn(err) && len(cmds) > 1:
			// A torn job cuts the connection. Where there are two, their neighbours have spent their budgets as well:
			// only one that fails alone is torn.
			id := from + uint64(i)
			if err := t.peek(ctx, c, id, id+1, found); err != nil {
				return err
			}
			continue
		case torn(err):
			found(nil, nil, nil)
			continue
		case err != nil:
			return err
		}
		_, data, err := cmds[i].(*beanstalkd.Cmd).Job()
		if err != nil {
			return err
		}
		t.spec.body.show(data, found)
	}
	return nil
}

// torn says that the server answered with a job whose body does not end as it must. A beanstalkd that was killed
// while it wrote a job to its binlog has such a one afterwards: it was never answered for, and its body is zeros. It
// is shown as a job of nobody.
func torn(err error) bool {
	var pe *beanstalk.ProtocolError
	return errors.Is(err, fdengine.ErrBudget) && errors.As(err, &pe)
}
