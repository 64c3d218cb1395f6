package main

import (
	"fmt"

	"github.com/spf13/cobra"

	"github.com/fdengine/fullduplex/internal/version"
)

// run executes one command line and returns its exit code.
func run(args []string, s std) int {
	f := &flags{}
	root := &cobra.Command{
		Use:           "jobd [flags] DIR",
		Short:         "A job server that survives its primary",
		Long:          rootHelp,
		Version:       version.String(),
		Args:          cobra.ExactArgs(1),
		SilenceUsage:  true,
		SilenceErrors: true,
		RunE: func(c *cobra.Command, args []string) error {
			f.dir = args[0]
			if f.nodes > 0 {
				return tryOut(c.Context(), f, s)
			}
			return serve(c.Context(), f, s)
		},
	}
	f.add(root)
	root.AddCommand(workCommand(s), scheduleCommand(s), apiCommand(s))
	root.SetArgs(args)
	root.SetOut(s.out)
	root.SetErr(s.err)
	if err := root.Execute(); err != nil {
		fmt.Fprintf(s.err, "jobd: %v\n", err)
		return exitFailed
	}
	return exitDone
}

const rootHelp = `jobd is a job server that survives its primary. Jobs are submitted with ids of the submitter's choice, and one id
makes one job, whatever happens to connections and servers meanwhile. Workers lease jobs, and a job whose worker dies
runs again.

ONE NODE
  jobd DIR serves at 127.0.0.1:9991 and keeps everything in DIR.

TRYING A FAILOVER
  jobd --nodes 3 DIR runs three processes here and says their process ids. Kill the primary with kill -9: another one
  takes over at once, and the dead one is started again.

A CLUSTER
  Three machines tolerate the loss of one, five that of two. Each runs jobd with the same --peers, its own place in that
  list as --id, and the same --secret-file, --tls-cert, --tls-key and --tls-ca. The first start waits until all are there.
  Clients need all addresses. Nodes are upgraded one after another: SIGTERM hands the primary's role over.
  When a disk is lost, start the node with an empty DIR: it takes the place of the old one, and gets everything from the
  others. A single node becomes a cluster when others are started with its address among their --peers.

WATCHING AND BACKUPS
  curl http://127.0.0.1:9991/metrics is for Prometheus. curl -f http://127.0.0.1:9991/backup -o FILE saves all jobs, from
  the primary; jobd --restore FILE DIR begins a new cluster with them. With a secret, both want the header
  "Authorization: Bearer SECRET".`
