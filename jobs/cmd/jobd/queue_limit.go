package main

import (
	"context"

	"github.com/spf13/cobra"

	"github.com/fdengine/fullduplex/jobs"
	"github.com/fdengine/fullduplex/jobs/internal/manage"
)

func queueLimitCommand(s std) *cobra.Command {
	c := &cobra.Command{
		Use:   "limit QUEUE",
		Short: "Show or set a queue's concurrency and rate limits",
		Long: `Show or set the limits of a queue, which apply to all its workers together. An omitted flag keeps its limit,
and 0 removes it. Limits survive restarts and failovers. The queue need not exist yet.

--max-running counts leases. Canceling a job ends its lease at once, but its worker notices only at the next
renewal, so a canceled job can still run beside its successor.`,
		Example: "  jobd queue limit mail --max-running 10 --max-rate 2.5\n  jobd queue limit mail --max-rate 0",
		Args:    cobra.ExactArgs(1),
	}
	limits := manage.LimitFlags(c)
	return withClient(s, c, func(ctx context.Context, client *jobs.Client, args []string) (err error) {
		running, rate := limits()
		var l jobs.QueueLimits
		if running == nil && rate == nil {
			l, err = client.Limits(ctx, args[0])
		} else {
			l, err = client.ChangeLimits(ctx, args[0], jobs.LimitsChange{Running: running, Rate: rate})
		}
		if err == nil {
			err = manage.PrintLimits(s.out, l.Running, l.Rate)
		}
		return err
	})
}
