package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/signal"
	"slices"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/jobs"
	"github.com/fdengine/fullduplex/jobs/internal/text"
	"github.com/fdengine/fullduplex/jobs/wire"
)

// reach is how long before its due time a job is submitted, and how far a scheduler looks back when
// it starts.
const reach = time.Minute

func scheduleCommand(s std) *cobra.Command {
	c := &cobra.Command{
		Use:   "schedule [flags] FILE",
		Short: "Submit jobs by a crontab",
		Long: `Submit jobs by a crontab.

Each line of FILE has five fields for the time (minute, hour, day of month, month, day of week), or one such as
@daily, then the name of a queue, and the payload up to the end of the line. Lines that begin with # are comments. A line
CRON_TZ=Europe/Berlin says by which clock the times behind it are; without one it is that of this machine.

  CRON_TZ=UTC
  */5 * * * *  reports  {"kind":"traffic"}
  0 3 * * 1-5  cleanup  old files

A job is submitted up to a minute before its time and waits at the server, under an id made of the line and the time. So
it is there once, whatever is killed and started again within a minute, and with two schedulers on two machines (both
with a CRON_TZ) one may be away for long. FILE is read once: start the scheduler again to change it.

After a pause, an outage or a clock jump, a running scheduler makes up the runs of the last 24 hours. It skips older
runs, and runs whose id the server may have forgotten, since those could be duplicates. Both are reported on standard
error. When the clock is set back, no run is submitted again.`,
		Args: cobra.ExactArgs(1),
	}
	where := to(c)
	c.RunE = func(c *cobra.Command, args []string) error {
		o, err := connection(*where, s)
		if err != nil {
			return err
		}
		f, err := os.Open(args[0])
		if err != nil {
			return err
		}
		defer f.Close()
		all, err := readCrontab(f)
		if err != nil {
			return fmt.Errorf("%s: %w", args[0], err)
		}
		ctx, stop := signal.NotifyContext(c.Context(), syscall.SIGINT, syscall.SIGTERM)
		defer stop()
		return schedule(ctx, o, all, s)
	}
	return c
}

// schedule submits jobs until ctx ends. It waits for a primary as long as there is none.
func schedule(ctx context.Context, o jobs.Options, all []entry, s std) error {
	o.MaxOutage = -1
	o.Member = jobs.NewMember("scheduler")
	client, err := jobs.New(o)
	if err != nil {
		return err
	}
	defer client.Close()
	defer context.AfterFunc(ctx, func() { _ = client.Close() })() // what is under way would wait for a primary
	tick := time.NewTicker(reach / 4)
	defer tick.Stop()
	sched := scheduler{std: s, client: client, entries: all}
	for {
		if err := sched.submitDue(ctx, time.Now()); err != nil {
			return err
		}
		select {
		case <-tick.C:
		case <-ctx.Done():
			return nil
		}
	}
}

// scheduler submits the runs of a crontab. One goroutine owns it.
type scheduler struct {
	std
	client  *jobs.Client
	entries []entry
	covered coverage
}

// submitDue submits the runs up to reach after now that it has not submitted before.
func (s *scheduler) submitDue(ctx context.Context, now time.Time) error {
	periods, tooOld := s.covered.advance(now)
	if !tooOld.empty() {
		fmt.Fprintf(s.err, "jobd: skipped any runs from %s to %s: they were due more than %v hours ago\n",
			tooOld.from.Format(time.RFC3339), tooOld.to.Format(time.RFC3339), maxCatchUp.Hours())
	}
	var runs []*jobs.Submission
	for _, p := range periods {
		for _, j := range due(s.entries, p.from, p.to) {
			// Since is the earliest time at which any scheduler could have sent this id.
			runs = append(runs, &jobs.Submission{Job: j, Since: j.Due.Add(-reach)})
		}
	}
	for j, err := range fdengine.SubmitAll(ctx, s.client.Engine(), slices.Values(runs)) {
		switch {
		case ctx.Err() != nil:
			return nil
		case errors.Is(err, fdengine.ErrUnavailable):
			return err
		case errors.Is(err, wire.Expired):
			fmt.Fprintf(s.err, "jobd: %s: skipped the run due at %s in %s: the server can no longer tell whether it already ran (EXPIRED)\n",
				j.ID, j.Due.Format(time.RFC3339), text.Terminal(j.Queue))
		case err != nil:
			fmt.Fprintf(s.err, "jobd: %s: %s\n", j.ID, text.Terminal(err.Error()))
		case !j.Known:
			fmt.Fprintf(s.out, "%s is due at %v in %s\n", j.ID, j.Due.Format(time.TimeOnly), text.Terminal(j.Queue))
		}
	}
	return nil
}
