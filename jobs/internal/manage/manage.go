// Package manage has the flags and the output that "jobd job" and "jobd queue" share with fdqueue. It knows
// neither server.
package manage

import (
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/fdengine/fullduplex/jobs/internal/timestamp"
)

// Group returns a command that only has subcommands.
func Group(program, name, short string, commands ...*cobra.Command) *cobra.Command {
	c := &cobra.Command{
		Use: name + " COMMAND", Short: fmt.Sprintf("%s (%s %s -h)", short, program, name), Long: short + ".", Args: cobra.NoArgs,
		RunE: func(c *cobra.Command, _ []string) error { return c.Help() },
	}
	c.AddCommand(commands...)
	return c
}

// DueFlags adds --due and --delay to c. The returned function gives the due time that they specify,
// or the zero time if neither is set.
func DueFlags(c *cobra.Command) func() time.Time {
	var due time.Time
	var delay time.Duration
	c.Flags().Var((*Duration)(&delay), "delay", "wait this long before the job runs")
	c.Flags().Func("due", "earliest `TIME` to run, in RFC 3339", func(value string) (err error) {
		due, err = timestamp.Parse(value)
		return err
	})
	c.MarkFlagsMutuallyExclusive("due", "delay")
	return func() time.Time {
		if delay != 0 {
			return time.Now().Add(delay)
		}
		return due
	}
}

// LimitFlags adds --max-running and --max-rate to c. The returned function gives nil for an omitted flag.
func LimitFlags(c *cobra.Command) func() (running *int, rate *float64) {
	maxRunning := c.Flags().Int("max-running", 0, "run at most `N` jobs at once")
	maxRate := c.Flags().Float64("max-rate", 0, "start at most `N` jobs per second; may be a fraction")
	return func() (running *int, rate *float64) {
		if c.Flags().Changed("max-running") {
			running = maxRunning
		}
		if c.Flags().Changed("max-rate") {
			rate = maxRate
		}
		return running, rate
	}
}
