package main

import (
	"bytes"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/fdengine/fullduplex/jobs"
	"github.com/fdengine/fullduplex/jobs/internal/text"
	"github.com/fdengine/fullduplex/jobs/wire"
)

func listCommand(s std) *cobra.Command {
	var to string
	q := wire.List{Count: wire.MaxCount}
	c := &cobra.Command{
		Use:   "list [--to jobd://...]",
		Short: "List the jobs of a jobd cluster",
		Long: `List the jobs of a jobd cluster, oldest first.

The tab-separated columns are state, number of runs, queue, id, and the last line of output (quoted).
Finished jobs are listed until their retention period ends; see jobd retention.
Control characters and invalid UTF-8 in a queue name or id are shown as escapes such as \t and \x1b.`,
		Args: cobra.NoArgs,
		RunE: func(c *cobra.Command, _ []string) error {
			o, err := jobs.ParseURL(to)
			if err != nil {
				return fmt.Errorf("--to: %w", err)
			}
			s.warnOfUnfinished(to)
			client, err := jobs.New(o)
			if err != nil {
				return err
			}
			defer client.Close()
			for j, err := range client.All(c.Context(), q) {
				if err != nil {
					return err
				}
				said := bytes.TrimSpace(j.Output)
				said = said[bytes.LastIndexByte(said, '\n')+1:]
				fmt.Fprintf(s.out, "%s\t%d\t%s\t%s\t%q\n", j.State, j.Runs, text.Terminal(j.Queue), text.Terminal(j.ID), said)
			}
			return nil
		},
	}
	fs := c.Flags()
	fs.StringVar(&to, "to", jobs.Local, "`TARGET` to list: a jobd:// or jobds:// URL")
	fs.StringVar(&q.Queue, "queue", "", "only jobs of the queue `NAME`")
	fs.StringVar((*string)(&q.State), "state", "", "only jobs that are waiting, running, done, failed or canceled")
	fs.BoolVar(&q.Retrying, "retrying", false, "only jobs that wait for a retry")
	fs.BoolVar(&q.Newest, "newest", false, "list the most recently submitted jobs first")
	return c
}
