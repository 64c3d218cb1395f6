package main

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/spf13/cobra"

	"github.com/fdengine/fullduplex/internal/setadmin"
	"github.com/fdengine/fullduplex/jobs/internal/manage"
	"github.com/fdengine/fullduplex/redis"
)

// maxLookups limits the ids times the queues in which a command looks for them.
const maxLookups = 200_000

// jobAction is what a command does to jobs.
type jobAction struct {
	past   string // the verb to print, such as "canceled"
	one    setadmin.JobChange
	many   setadmin.BulkChange
	erases bool // so the order of the jobs does not matter

	states     []redis.JobState // that it takes without ids and --state
	allowed    []redis.JobState // the values of --state; nil = no such flag
	stateUsage string
}

// withSelection makes c act on the jobs with the ids in its arguments, or else on those of --queue or --all.
func (f *flags) withSelection(c *cobra.Command, a jobAction) *cobra.Command {
	fs := c.Flags()
	queueFlag(c, "select the jobs of the queue `NAME`, or look for the ids only there")
	all := fs.Bool("all", false, "select the jobs of all queues, unless --queue or the URL names one")
	var state string
	if a.allowed != nil {
		fs.StringVar(&state, "state", "", a.stateUsage)
	}

	return f.withSession(c, func(ctx context.Context, s *session, ids []string) error {
		filtered := fs.Changed("state") || fs.Changed("task")
		switch {
		case len(ids) > 0 && (*all || filtered):
			return errors.New("job ids cannot be combined with --all, --state or --task")
		case len(ids) > 0:
			return s.changeJobs(ctx, ids, a)
		case !*all && s.queue == "":
			return errors.New("want job ids, --queue or --all")
		case !*all && !filtered && a.erases: // an empty list of ids from a script must not erase a queue's jobs
			return fmt.Errorf("no job ids are given: to %s the jobs of the whole queue, add --all", c.Name())
		case fs.Changed("task") && fs.Lookup("task").Value.String() == "":
			return errors.New("--task is empty")
		case !fs.Changed("state"):
			return s.changeAll(ctx, a, a.states)
		}

		only, err := parseState(state, a.allowed...)
		if err != nil {
			return err
		}
		return s.changeAll(ctx, a, []redis.JobState{only})
	})
}

func (s *session) changeJobs(ctx context.Context, ids []string, a jobAction) error {
	queues, err := s.searched(ctx)
	if err != nil {
		return err
	}
	mustSearch := len(queues) > 1
	if mustSearch && len(ids)*len(queues) > maxLookups {
		return fmt.Errorf("looking for %d ids in %d queues takes too long: add --queue", len(ids), len(queues))
	}

	queue := queues[0] // a search changes it, and then each job is reported before the next begins
	apply := func(ctx context.Context, id string) error {
		if mustSearch {
			j, err := setadmin.Find(ctx, s.worker, queues, id)
			if err != nil {
				return err
			}
			queue = j.Queue
		}
		return a.one(ctx, s.worker.Queue(queue), id)
	}
	report := func(id string) { s.report(change{Result: a.past, Queue: queue, ID: id}) }
	_, err = manage.ArgChange{Apply: apply, Report: report, AnyOrder: a.erases && !mustSearch}.ApplyAll(ctx, ids)
	return err
}

// changeAll changes the jobs in the states, in the session's queue or in all.
func (s *session) changeAll(ctx context.Context, a jobAction, states []redis.JobState) error {
	counts, err := s.count(ctx, s.chosen())
	if err != nil {
		return err
	}
	progress := newBulkProgress(counts)
	bulk := setadmin.Bulk{Change: a.many, States: states, Progress: progress.note}
	var total setadmin.Counts
	for _, q := range counts {
		total.Add(q.Counts())
		if slices.ContainsFunc(states, q.MayHave) {
			bulk.Queues = append(bulk.Queues, q.Queue)
		}
	}

	expected := total.In(slices.Compact(slices.Sorted(slices.Values(states)))...)
	stop := showProgress(ctx, s.err, func(ctx context.Context) string {
		return fmt.Sprintf("%s about %d of up to %s so far", a.past, progress.estimate(ctx, s.worker), manage.Jobs(expected))
	})
	n, err := bulk.Run(ctx, s.worker)
	stop()

	err = errors.Join(err, setadmin.Uncounted(counts))
	if n > 0 || err == nil {
		s.report(change{Result: a.past, Queue: s.queue, Count: &n})
	}
	if n == 0 && err == nil {
		fmt.Fprintf(s.err, "fdqueue: note: nothing matched among %d waiting, %d scheduled, %d running, %d retrying and %d dead jobs\n",
			total.Waiting, total.Scheduled, total.Running, total.Retrying, total.Dead)
	}
	return err
}
