package main

import (
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/fdengine/fullduplex/jobs/internal/node"
)

func recoverCommand(s std) *cobra.Command {
	c := &cobra.Command{
		Use:   "recover [flags] DIR",
		Short: "Rebuild a cluster that has lost its quorum for good; may lose jobs",
		Long: `Make the stopped node in DIR the only member of a new cluster.

Use it only when a majority of the nodes is lost for good. Jobs that the cluster acknowledged without this node are
lost, and jobs that it completed without this node run again.

  1. Stop all nodes.
  2. Run jobd recover --dry-run on each survivor. Choose the highest term, and of those the highest index.
  3. Run jobd recover on that node only, and start it with its usual flags.
  4. Start the other nodes with empty directories. Never start their old directories again.`,
		Args: cobra.ExactArgs(1),
	}
	dryRun := c.Flags().Bool("dry-run", false, "verify and describe DIR without changing it")
	c.RunE = func(_ *cobra.Command, args []string) error {
		do, outcome := node.Recover, "Recovered. Start this node with its usual flags, and the others with empty directories."
		if *dryRun {
			do, outcome = node.Inspect, "Dry run: nothing was changed."
		}
		sum, err := do(args[0])
		if err != nil {
			return err
		}
		fmt.Fprintf(s.out, `node:        %s
members:     %s
last entry:  term %d, index %d, at %s
jobs:        %d
Jobs acknowledged after that entry may be lost by a recovery, and jobs completed after it may run again.
%s
`, sum.Addr, strings.Join(sum.Members, ","), sum.Term, sum.Index, sum.Time.UTC().Format(time.RFC3339), sum.Jobs, outcome)
		return nil
	}
	return c
}
