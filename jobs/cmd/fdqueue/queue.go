package main

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/spf13/cobra"

	"github.com/fdengine/fullduplex/internal/setadmin"
	"github.com/fdengine/fullduplex/jobs/internal/manage"
	"github.com/fdengine/fullduplex/jobs/internal/text"
	"github.com/fdengine/fullduplex/redis"
)

func (f *flags) queueList() *cobra.Command {
	c := &cobra.Command{
		Use: "list [QUEUE...]", Aliases: []string{"show"}, Short: "Show each queue's state and job counts",
		Example: "  fdqueue --to URL queue list --sort failures\n  fdqueue --to URL queue list --wide acme",
	}
	wide := c.Flags().Bool("wide", false, "add the longest wait and the limits")
	sort := c.Flags().String("sort", "name", "`ORDER` of the queues: name, or largest first by backlog, wait or failures")
	return f.withSession(c, func(ctx context.Context, s *session, names []string) error {
		order := setadmin.Orders[*sort]
		if order == nil {
			return fmt.Errorf("--sort is %q: want name, backlog, wait or failures", *sort)
		}
		setDefault, err := s.worker.Limits(ctx)
		if err != nil {
			return err
		}
		counts, err := s.count(ctx, names)
		if err != nil {
			return err
		}

		order.Sort(counts)
		return errors.Join(s.printQueues(counts, setDefault, *wide), setadmin.Uncounted(counts))
	})
}

func (s *session) printQueues(counts []setadmin.Count, setDefault redis.Limits, wide bool) error {
	if s.json {
		for _, c := range counts {
			if err := text.WriteJSON(s.out, c.Describe(setDefault)); err != nil {
				return err
			}
		}
		return nil
	}

	table := manage.NewQueueTable(s.out, []string{"WAITING", "SCHEDULED", "RUNNING", "RETRYING", "DEAD"}, wide)
	for _, c := range counts {
		if q := c.Describe(setDefault); c.Err == nil {
			table.Add(manage.Queue{
				Name: q.Name, Paused: q.Paused, Oldest: q.Oldest, MaxRunning: q.Limits.Running, MaxRate: q.Limits.Rate,
				Counts: []int64{q.Waiting, q.Scheduled, q.Running, q.Retrying, q.Dead},
			})
		}
	}
	return table.Flush()
}

// newFlag adds --new to c. The returned function fails for a queue that does not exist, unless that flag is given.
func newFlag(c *cobra.Command) func(ctx context.Context, s *session, queues ...string) error {
	isNew := c.Flags().Bool("new", false, "accept a queue or set that does not exist yet")
	return func(ctx context.Context, s *session, queues ...string) error {
		if slices.Contains(queues, "") { // it would mean the queue "default"
			return errors.New("the queue's name is empty")
		}
		if *isNew {
			return nil
		}
		_, err := queueNames(ctx, s.worker, queues...)
		if errors.Is(err, errUnknown) {
			return fmt.Errorf("%w\nNothing was changed. If it does not exist yet, add --new", err)
		}
		return err
	}
}

func (s *session) changeQueues(ctx context.Context, queues []string, past string, apply func(redis.Queue, context.Context) error) error {
	_, err := manage.ArgChange{
		Apply:    func(ctx context.Context, queue string) error { return apply(s.worker.Queue(queue), ctx) },
		Report:   func(queue string) { s.report(change{Result: past, Queue: queue}) },
		AnyOrder: true,
	}.ApplyAll(ctx, queues)
	return err
}

func (f *flags) queuePause() *cobra.Command {
	c := &cobra.Command{
		Use: "pause QUEUE...", Short: "Stop workers from taking jobs",
		Long:    "Stop workers from taking the jobs of these queues. Submits are still accepted, and running jobs finish.",
		Example: "  fdqueue --to URL queue pause acme", Args: cobra.MinimumNArgs(1),
	}
	check := newFlag(c)
	return f.withSession(c, func(ctx context.Context, s *session, queues []string) error {
		if err := check(ctx, s, queues...); err != nil {
			return err
		}
		return s.changeQueues(ctx, queues, "paused", redis.Queue.Pause)
	})
}

func (f *flags) queueResume() *cobra.Command {
	return f.withSession(&cobra.Command{
		Use: "resume QUEUE...", Short: "Resume paused queues", Example: "  fdqueue --to URL queue resume acme", Args: cobra.MinimumNArgs(1),
	}, func(ctx context.Context, s *session, queues []string) error {
		if _, err := queueNames(ctx, s.worker, queues...); err != nil {
			return err
		}
		return s.changeQueues(ctx, queues, "resumed", redis.Queue.Resume)
	})
}

func (f *flags) queueLimit() *cobra.Command {
	c := &cobra.Command{
		Use:   "limit {QUEUE | --default}",
		Short: "Show or set a queue's concurrency and rate limits",
		Long: `Show or set the limits of a queue, which apply to all its workers together. An omitted flag keeps its limit,
and 0 removes it. A queue without any limit of its own has those of --default.`,
		Example: "  fdqueue --to URL queue limit acme --max-running 10 --max-rate 2.5\n  fdqueue --to URL queue limit --default --max-running 4",
		Args:    cobra.MaximumNArgs(1),
	}
	limits := manage.LimitFlags(c)
	ofSet := c.Flags().Bool("default", false, "show or set the limits of each queue that has none of its own")
	check := newFlag(c)
	return f.withSession(c, func(ctx context.Context, s *session, queues []string) (err error) {
		if *ofSet == (len(queues) > 0) {
			return errors.New("want either a queue or --default")
		}
		if err := check(ctx, s, queues...); err != nil {
			return err
		}

		var wanted setadmin.LimitsChange
		wanted.Running, wanted.Rate = limits()
		var l setadmin.Limits
		if *ofSet {
			l, err = setadmin.ChangeDefaultLimits(ctx, s.worker, wanted)
		} else {
			l, err = setadmin.ChangeLimits(ctx, s.worker, queues[0], wanted)
		}
		switch {
		case err != nil:
			return err
		case s.json:
			return text.WriteJSON(s.out, l)
		case l.IsDefault:
			fmt.Fprintln(s.err, "fdqueue: note: the queue has no limits of its own, so these are the set's default")
		}
		return manage.PrintLimits(s.out, l.Running, l.Rate)
	})
}

func (f *flags) queueDelete() *cobra.Command {
	c := &cobra.Command{
		Use: "delete QUEUE...", Short: "Delete queues",
		Long:    "Delete queues with their jobs, pauses, limits and remembered ids. A later job creates its queue again.",
		Example: "  fdqueue --to URL queue delete --force acme", Args: cobra.MinimumNArgs(1),
	}
	force := c.Flags().Bool("force", false, "also delete queues that have jobs")
	return f.withSession(c, func(ctx context.Context, s *session, queues []string) error {
		counts, err := s.count(ctx, queues)
		if err != nil {
			return err
		}
		for _, q := range counts {
			switch n := q.Counts().In(setadmin.States...); {
			case *force:
			case q.Err != nil:
				return q.Err
			case n > 0:
				return fmt.Errorf("the queue %q has %s, so nothing was deleted: add --force to delete those too", q.Queue, manage.Jobs(n))
			}
		}

		stop := showProgress(ctx, s.err, func(context.Context) string { return "scanning the server's keys for remembered ids" })
		defer stop()
		return s.changeQueues(ctx, queues, "deleted", redis.Queue.Delete)
	})
}
