package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"maps"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/fdengine/fullduplex/internal/setadmin"
	"github.com/fdengine/fullduplex/jobs/internal/manage"
	"github.com/fdengine/fullduplex/jobs/internal/text"
	"github.com/fdengine/fullduplex/redis"
)

const jobsPerTable = 1000 // bounds the buffer that aligns a list

// timeNames says what a job's time means in each state. It is read-only.
var timeNames = map[redis.JobState]string{
	redis.Waiting: "since:", redis.Scheduled: "due:", redis.Retrying: "due:", redis.Running: "renewed:", redis.Dead: "died:", redis.Done: "ended:",
}

// parseState takes the value of --state. It also knows jobd's word for a dead job.
func parseState(value string, allowed ...redis.JobState) (redis.JobState, error) {
	state := redis.JobState(value)
	if value == "failed" {
		state = redis.Dead
	}
	if !slices.Contains(allowed, state) {
		return "", fmt.Errorf("--state is %q: want one of %s", value, strings.Trim(fmt.Sprint(allowed), "[]"))
	}
	return state, nil
}

func (f *flags) jobGet() *cobra.Command {
	c := &cobra.Command{
		Use: "get ID", Aliases: []string{"show"}, Short: "Show a job's state, time, last error, payload and output",
		Example: "  fdqueue --to URL job get order-17\n  fdqueue --to URL job get --queue acme order-17 --json | jq -r .payload",
		Args:    cobra.ExactArgs(1),
	}
	queueFlag(c, "look only in the queue `NAME` (default all)")
	return f.withSession(c, func(ctx context.Context, s *session, args []string) error {
		queues, err := s.searched(ctx)
		if err != nil {
			return err
		}
		j, err := setadmin.Find(ctx, s.worker, queues, args[0])
		if err != nil {
			return fmt.Errorf("%s: %w", text.Terminal(args[0]), err)
		}
		if s.json {
			return text.WriteJSON(s.out, j)
		}
		return describeJob(j).Print(s.out)
	})
}

func describeJob(j setadmin.Job) *manage.Fields {
	f := new(manage.Fields)
	f.Add("id:", text.Terminal(j.ID))
	f.Add("queue:", text.Terminal(j.Queue))
	f.Add("state:", string(j.State))
	f.Add("task:", text.Terminal(j.Task))
	f.Add("runs:", fmt.Sprint(j.Runs))
	f.AddTime(timeNames[j.State], j.Time)
	f.Add("worker:", text.Terminal(j.Worker))
	f.Add("error:", j.Error)
	for _, name := range slices.Sorted(maps.Keys(j.Headers)) {
		f.Add("header:", text.Terminal(name+": "+j.Headers[name]))
	}
	f.Add("payload:", j.Payload)
	f.Add("output:", j.Output) // last, so that scripts can read it to the end
	return f
}

func (f *flags) jobList() *cobra.Command {
	c := &cobra.Command{
		Use: "list", Short: "List jobs, by queue and state",
		Example: "  fdqueue --to URL job list --queue acme --state retrying --times\n  fdqueue --to URL job list --state dead --limit 20 --json",
		Args:    cobra.NoArgs,
	}
	queueFlag(c, "only jobs of the queue `NAME`")
	fs := c.Flags()
	state := fs.String("state", "", "only jobs that are waiting, scheduled, running, retrying, dead or done")
	retrying := fs.Bool("retrying", false, "only jobs that wait for a retry")
	times := fs.Bool("times", false, "add when each job is or was due, was renewed, or has ended")
	limit := fs.Uint("limit", 0, "stop after `N` jobs (default all)")
	c.MarkFlagsMutuallyExclusive("state", "retrying")
	return f.withSession(c, func(ctx context.Context, s *session, _ []string) error {
		states := setadmin.States
		if *retrying {
			states = []redis.JobState{redis.Retrying}
		} else if fs.Changed("state") {
			only, err := parseState(*state, states...)
			if err != nil {
				return err
			}
			states = []redis.JobState{only}
		}

		counts, err := s.count(ctx, s.chosen())
		if err != nil {
			return err
		}
		return errors.Join(s.printJobs(s.jobs(ctx, counts, states), *limit, *times), setadmin.Uncounted(counts))
	})
}

// jobs yields the jobs of the queues that are in the states.
func (s *session) jobs(ctx context.Context, queues []setadmin.Count, states []redis.JobState) iter.Seq2[setadmin.Job, error] {
	return func(yield func(setadmin.Job, error) bool) {
		for _, q := range queues {
			for _, state := range states {
				if !q.MayHave(state) {
					continue
				}
				for j, err := range s.worker.Queue(q.Queue).Jobs(ctx, state) {
					if !yield(setadmin.Full(q.Queue, j), err) {
						return
					}
				}
			}
		}
	}
}

func (s *session) printJobs(jobs iter.Seq2[setadmin.Job, error], limit uint, times bool) error {
	table := manage.NewTable(s.out)
	row := func(cells ...string) {
		if !times {
			cells = slices.Delete(cells, 4, 5)
		}
		fmt.Fprintln(table, strings.Join(cells, "\t"))
	}
	if !s.json {
		row("ID", "QUEUE", "STATE", "RUNS", "TIME", "TASK", "WORKER", "LAST ERROR")
	}

	var n uint
	for j, err := range jobs {
		n++
		if err == nil && s.json {
			err = text.WriteJSON(s.out, j)
		} else if err == nil {
			firstLine, _, _ := strings.Cut(strings.TrimSpace(j.Error), "\n")
			row(cell(j.ID), cell(j.Queue), string(j.State), fmt.Sprint(j.Runs), manage.TimeCell(j.Time), cell(j.Task), cell(j.Worker), cell(firstLine))
		}
		if err == nil && n%jobsPerTable == 0 {
			err = table.Flush()
		}
		if err != nil || n == limit {
			return errors.Join(err, table.Flush())
		}
	}
	return table.Flush()
}

func cell(s string) string { return text.Terminal(cmp.Or(s, "-")) }
