package main

import (
	"context"
	"fmt"
	"io"
	"math"

	"github.com/fdengine/fullduplex/jobs/cmd/jobsub/internal/submit"
	"github.com/fdengine/fullduplex/jobs/cmd/jobsub/internal/task"
)

// This file has what the command adds for a load into many queues of a set.

// defaultMaxQueues lets a file of tenants pass, and stops a column of ids before it has made a queue for each row.
const defaultMaxQueues = 1000

// checkQueues reads a file ahead of the run, and refuses it if it names more queues than --max-queues. A pipe is
// checked only as it is sent.
func (w *work) checkQueues(ctx context.Context) (err error) {
	o := w.options
	namesQueues := o.Input.Table.QueueColumn != "" || !o.Format.IsTable() && o.Format != submit.FormatLines && !o.Input.Raw
	file, rereadable := w.in.(*wholeFile)
	if o.MaxQueues == 0 || !namesQueues || !rereadable {
		return nil
	}

	rest := io.NewSectionReader(file.file, file.offset, math.MaxInt64-file.offset)
	w.target.Queues, err = o.CheckQueues(ctx, submit.Decode(io.NopCloser(rest)))
	return err
}

// titleOfSet names the queues of the set of t to which a run has added jobs. v may be nil.
func (v *watcher) titleOfSet(t *task.Task, a submit.Account) string {
	set := fmt.Sprintf("the set %q", t.Queue.Set)
	switch {
	case v == nil || !v.begun:
		return set
	case !v.severalQueues:
		return fmt.Sprintf("queue %q of %s", v.queue, set)
	case a.QueuesNow == 0:
		return set
	}
	return spokenQueues(a.QueuesNow) + " of " + set
}

func spokenQueues(n int64) string {
	if n == 1 {
		return "1 queue"
	}
	return grouped(n) + " queues"
}
