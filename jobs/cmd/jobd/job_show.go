package main

import (
	"context"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/fdengine/fullduplex/jobs"
	"github.com/fdengine/fullduplex/jobs/api"
	"github.com/fdengine/fullduplex/jobs/internal/manage"
	"github.com/fdengine/fullduplex/jobs/internal/text"
	"github.com/fdengine/fullduplex/jobs/wire"
)

func jobGetCommand(s std) *cobra.Command {
	c := &cobra.Command{
		Use:     "get ID",
		Short:   "Show a job's state, times, payload, output and last errors",
		Example: "  jobd job get mail-1\n  jobd job get mail-1 --json | jq -r .output",
		Args:    cobra.ExactArgs(1),
	}
	asJSON := c.Flags().Bool("json", false, "print the JSON object of the HTTP API")
	return withClient(s, c, func(ctx context.Context, client *jobs.Client, args []string) error {
		j, err := client.Get(ctx, args[0])
		switch {
		case err != nil:
			return err
		case j == nil:
			return fmt.Errorf("%s: %w", text.Terminal(args[0]), errNoSuchJob)
		case *asJSON:
			return api.WriteJob(s.out, j)
		}
		return printJob(s.out, j)
	})
}

func printJob(w io.Writer, j *jobs.Record) error {
	var f manage.Fields
	f.Add("id:", text.Terminal(j.ID))
	f.Add("queue:", text.Terminal(j.Queue))
	f.Add("state:", string(j.State))
	f.Add("runs:", fmt.Sprint(j.Runs, " of ", j.Tries))
	f.Add("priority:", fmt.Sprint(j.Priority))
	f.AddTime("submitted:", j.Submitted)
	f.AddTime("due:", j.Due)
	f.AddTime("started:", j.Started)
	f.AddTime("ended:", j.Ended)
	if j.Timeout != 0 {
		f.Add("timeout:", j.Timeout.String())
	}
	f.Add("worker:", text.Terminal(j.Worker))
	for _, e := range j.Errors {
		run := fmt.Sprintf("run %d at %s on %s", e.Run, e.At.Format(time.RFC3339), text.Terminal(e.Worker))
		if len(e.Output) == wire.ListOutput {
			run += fmt.Sprintf(" (the last %d bytes)", wire.ListOutput)
		}
		if e.Reason != "" {
			run += ": " + text.Terminal(e.Reason)
		}
		f.Add("error:", fmt.Sprintf("%s\n%s", run, e.Output))
	}
	f.Add("payload:", string(j.Payload))
	f.Add("output:", string(j.Output)) // last, so that scripts can read it to the end
	return f.Print(w)
}

func jobListCommand(s std) *cobra.Command {
	c := &cobra.Command{
		Use:     "list",
		Short:   "List jobs, oldest or newest first",
		Example: "  jobd job list --state failed --newest --times\n  jobd job list --retrying\n  jobd job list --queue mail --limit 20 --json",
		Args:    cobra.NoArgs,
	}
	q := jobs.Query{Count: wire.MaxCount}
	fs := c.Flags()
	fs.StringVar(&q.Queue, "queue", "", "only jobs of the queue `NAME`")
	fs.StringVar((*string)(&q.State), "state", "", "only jobs that are waiting, running, done, failed or canceled")
	fs.BoolVar(&q.Retrying, "retrying", false, "only jobs that wait for a retry")
	fs.BoolVar(&q.Newest, "newest", false, "list the most recently submitted jobs first")
	times := fs.Bool("times", false, "add the times of submission, last start and end")
	limit := fs.Uint("limit", 0, "stop after `N` jobs (default all)")
	fs.BoolVar(&q.Full, "json", false, "print one JSON object per line, with payload and output")
	return withClient(s, c, func(ctx context.Context, client *jobs.Client, _ []string) error {
		if *limit > 0 {
			q.Count = int(min(*limit, wire.MaxCount))
		}
		table := manage.NewTable(s.out)
		if !q.Full {
			fmt.Fprint(table, "ID\tQUEUE\tSTATE\tRUNS\t")
			if *times {
				fmt.Fprint(table, "SUBMITTED\tSTARTED\tENDED\t")
			}
			fmt.Fprintln(table, "LAST OUTPUT")
		}
		var n uint
		for j, err := range client.All(ctx, q) {
			if err != nil {
				return err
			}
			n++
			if q.Full {
				err = api.WriteJob(s.out, &j)
			} else {
				printJobRow(table, &j, *times)
				if n%wire.MaxCount == 0 { // bounds the table's buffer
					err = table.Flush()
				}
			}
			if err != nil {
				return err
			}
			if n == *limit {
				break
			}
		}
		return table.Flush()
	})
}

func printJobRow(w io.Writer, j *jobs.Record, times bool) {
	fmt.Fprintf(w, "%s\t%s\t%s\t%d/%d\t", text.Terminal(j.ID), text.Terminal(j.Queue), j.State, j.Runs, j.Tries)
	if times {
		for _, t := range []time.Time{j.Submitted, j.Started, j.Ended} {
			fmt.Fprint(w, manage.TimeCell(t), "\t")
		}
	}
	output := strings.TrimSpace(string(j.Output))
	fmt.Fprintln(w, text.Terminal(output[strings.LastIndexByte(output, '\n')+1:]))
}
