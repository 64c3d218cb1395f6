package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/fdengine/fullduplex/enqueue"
	"github.com/fdengine/fullduplex/internal/queueset"
	"github.com/fdengine/fullduplex/internal/setadmin"
	"github.com/fdengine/fullduplex/jobs/internal/manage"
	"github.com/fdengine/fullduplex/jobs/internal/text"
	"github.com/fdengine/fullduplex/redis"
)

func (f *flags) jobSubmit() *cobra.Command {
	c := &cobra.Command{
		Use:   "submit [PAYLOAD]",
		Short: "Submit one job",
		Long: `Submit one job and print its id. If the queue holds or remembers the --id, no job is added.
To submit a file of jobs, use jobsub.`,
		Example: `  fdqueue --to URL job submit --queue acme --id order-17 --task deliver '{"to":"ann"}'`,
		Args:    cobra.MaximumNArgs(1),
	}
	var j enqueue.Job
	fs := c.Flags()
	queueFlag(c, "`NAME` of the queue (default \"default\")")
	fs.StringVar(&j.ID, "id", "", "`ID` of the job (default random)")
	fs.StringVar(&j.Task, "task", "", "`NAME` of the job's task")
	fs.IntVar(&j.Tries, "tries", 0, "maximum number of runs (default the worker's)")
	fs.Var((*manage.Duration)(&j.Timeout), "timeout", "fail a run that takes longer (default the worker's)")
	due := manage.DueFlags(c)
	return f.withSession(c, func(ctx context.Context, s *session, args []string) (err error) {
		if j.Payload, err = manage.Payload(args); err != nil {
			return err
		}
		j.Queue = cmp.Or(s.queue, queueset.DefaultQueue)
		j.Task = cmp.Or(j.Task, s.task)
		j.Due = due()
		_, doubt := queueNames(ctx, s.worker, j.Queue)

		id, existed, err := setadmin.Submit(ctx, s.worker, j, s.remember)
		result := "submitted"
		switch {
		case err != nil:
			return err
		case existed:
			result = "existed"
			fmt.Fprintln(s.err, "fdqueue: the job already exists, or its id is remembered; nothing was changed")
		case errors.Is(doubt, errUnknown):
			fmt.Fprintf(s.err, "fdqueue: note: the job was added, although %v\n", doubt)
		}
		if s.json {
			return text.WriteJSON(s.out, change{Result: result, Queue: j.Queue, ID: id})
		}
		_, err = fmt.Fprintln(s.out, text.Terminal(id))
		return err
	})
}

func (f *flags) jobReschedule() *cobra.Command {
	c := &cobra.Command{
		Use:     "reschedule {--due TIME | --delay DURATION} ID...",
		Short:   "Change when waiting, scheduled or retrying jobs run",
		Example: "  fdqueue --to URL job reschedule --queue acme --delay 2h order-17",
		Args:    cobra.MinimumNArgs(1),
	}
	queueFlag(c, "look for the ids only in the queue `NAME`")
	due := manage.DueFlags(c)
	c.MarkFlagsOneRequired("due", "delay")
	return f.withSession(c, func(ctx context.Context, s *session, ids []string) error {
		return s.changeJobs(ctx, ids, jobAction{past: "rescheduled", one: setadmin.RescheduleTo(cmp.Or(due(), time.Now()))})
	})
}

func (f *flags) jobRun() *cobra.Command {
	return f.withSelection(&cobra.Command{
		Use:     "run {ID... | --queue NAME | --all}",
		Short:   "Make retrying or scheduled jobs ready now",
		Long:    "Make jobs ready now: by id, in one queue, or in all queues. For a dead job, use fdqueue job retry.",
		Example: "  fdqueue --to URL job run --queue acme\n  fdqueue --to URL job run --queue acme --state scheduled",
	}, jobAction{
		past: "ready", one: setadmin.RunNow, many: setadmin.RunAll,
		states: []redis.JobState{redis.Retrying}, allowed: []redis.JobState{redis.Retrying, redis.Scheduled},
		stateUsage: "without ids: retrying or scheduled (default retrying)",
	})
}

func (f *flags) jobRetry() *cobra.Command {
	return f.withSelection(&cobra.Command{
		Use:     "retry {ID... | --queue NAME | --all}",
		Aliases: []string{"requeue"},
		Short:   "Requeue dead jobs",
		Long: `Requeue dead jobs: by id, in one queue, or in all queues. Each job gets all its tries again.
For jobs that wait for a retry, use fdqueue job run.`,
		Example: "  fdqueue --to URL job retry order-17 order-18\n  fdqueue --to URL job retry --queue acme",
	}, jobAction{past: "retried", one: setadmin.Retry, many: setadmin.RetryAll, states: []redis.JobState{redis.Dead}})
}

func (f *flags) jobCancel() *cobra.Command {
	c := &cobra.Command{
		Use:   "cancel {ID... | --queue NAME --state STATE | --all}",
		Short: "Cancel jobs",
		Long: `Cancel jobs: by id, in one queue, or in all queues. A canceled job is gone, and cannot be retried.
A running job stops within a third of its worker's TTR, and may finish before that. Without ids, a job that
changes its state meanwhile can escape, so pause the queue first if none may be left.`,
		Example: "  fdqueue --to URL job cancel order-17\n  fdqueue --to URL job cancel --queue acme --task newsletter",
	}
	task := c.Flags().String("task", "", "without ids: only jobs of the task `NAME`")
	cancelAll := func(ctx context.Context, q redis.Queue, state redis.JobState) (int, error) {
		return q.CancelAll(ctx, state, *task)
	}
	return f.withSelection(c, jobAction{
		past: "canceled", one: setadmin.Cancel, many: cancelAll, erases: true,
		// Jobs that fail meanwhile return to a state that was already emptied.
		states:     []redis.JobState{redis.Scheduled, redis.Retrying, redis.Waiting, redis.Running, redis.Retrying},
		allowed:    []redis.JobState{redis.Waiting, redis.Scheduled, redis.Running, redis.Retrying, redis.Dead},
		stateUsage: "without ids: waiting, scheduled, running, retrying or dead (default all but dead)",
	})
}

func (f *flags) jobDelete() *cobra.Command {
	return f.withSelection(&cobra.Command{
		Use:     "delete {ID... | --all}",
		Short:   "Delete dead jobs",
		Example: "  fdqueue --to URL job delete order-17\n  fdqueue --to URL job delete --queue acme --all",
	}, jobAction{past: "deleted", one: setadmin.DeleteDead, many: setadmin.CancelAll, erases: true, states: []redis.JobState{redis.Dead}})
}
