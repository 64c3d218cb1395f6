package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/fdengine/fullduplex/jobs"
	"github.com/fdengine/fullduplex/jobs/api"
	"github.com/fdengine/fullduplex/jobs/internal/manage"
	"github.com/fdengine/fullduplex/jobs/internal/text"
)

func jobRunCommand(s std) *cobra.Command {
	return withClient(s, &cobra.Command{
		Use:     "run ID...",
		Short:   "Make delayed jobs ready now",
		Long:    "Make waiting jobs ready now, whether they wait for their due time or for a retry. For a failed job, use jobd job retry.",
		Example: "  jobd job run mail-1",
		Args:    cobra.MinimumNArgs(1),
	}, argChange{past: "ready", apply: func(client *jobs.Client, ctx context.Context, id string) error {
		return client.Reschedule(ctx, id, time.Time{})
	}}.action(s))
}

func jobRescheduleCommand(s std) *cobra.Command {
	c := &cobra.Command{
		Use:     "reschedule {--due TIME | --delay DURATION} ID...",
		Short:   "Change when waiting jobs run",
		Example: "  jobd job reschedule --delay 2h mail-1\n  jobd job reschedule --due 2030-01-31T08:00:00+01:00 mail-1",
		Args:    cobra.MinimumNArgs(1),
	}
	due := manage.DueFlags(c)
	c.MarkFlagsOneRequired("due", "delay")
	return withClient(s, c, argChange{past: "rescheduled", apply: func(client *jobs.Client, ctx context.Context, id string) error {
		return client.Reschedule(ctx, id, due())
	}}.action(s))
}

func jobWaitCommand(s std) *cobra.Command {
	c := &cobra.Command{
		Use:   "wait ID",
		Short: "Wait until a job has ended, and show it",
		Long: `Wait until a job is done, has failed for good or is canceled, and show it like jobd job get.
The wait survives a failover. The exit code is 0 only if the job is done.`,
		Example: `  jobd job wait "$(jobd job submit --queue mail hi)" --timeout 5m --json | jq -r .output`,
		Args:    cobra.ExactArgs(1),
	}
	var timeout time.Duration
	c.Flags().Var((*manage.Duration)(&timeout), "timeout", "give up after this time (default no limit)")
	asJSON := c.Flags().Bool("json", false, "print the JSON object of the HTTP API")
	return withClient(s, c, func(ctx context.Context, client *jobs.Client, args []string) error {
		if timeout < 0 {
			return fmt.Errorf("--timeout is %v: want at least 0", timeout)
		}
		if timeout > 0 {
			var cancel context.CancelFunc
			ctx, cancel = context.WithTimeout(ctx, timeout)
			defer cancel()
		}
		j, err := client.Wait(ctx, args[0])
		switch {
		case errors.Is(err, jobs.ErrNotFound):
			err = errNoSuchJob
		case err != nil && ctx.Err() != nil:
			err = fmt.Errorf("the job has not ended after %v", timeout)
		case err != nil:
		case *asJSON:
			err = api.WriteJob(s.out, j)
		default:
			err = printJob(s.out, j)
		}
		if err == nil && j.State != jobs.Done {
			err = fmt.Errorf("the job's state is %s", j.State)
		}
		if err != nil {
			return fmt.Errorf("%s: %w", text.Terminal(args[0]), err)
		}
		return nil
	})
}
