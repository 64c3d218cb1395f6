package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"text/tabwriter"
	"time"

	"github.com/spf13/cobra"

	"github.com/fdengine/fullduplex/cluster"
	"github.com/fdengine/fullduplex/jobs/internal/peer"
	"github.com/fdengine/fullduplex/jobs/internal/text"
)

func memberCommand(s std) *cobra.Command {
	c := &cobra.Command{
		Use:   "member",
		Short: "List and remove the nodes of a cluster",
		Long: `List and remove the nodes of a cluster.

To add a node, start it with an empty directory and with --peers naming it and the current members.`,
		Args: cobra.NoArgs,
		RunE: func(c *cobra.Command, _ []string) error { return c.Help() },
	}
	c.AddCommand(memberListCommand(s), memberRemoveCommand(s))
	return c
}

func memberListCommand(s std) *cobra.Command {
	c := &cobra.Command{
		Use:   "list [flags]",
		Short: "Show each member's role, state, replication lag and version",
		Long: `Show each member's role, state, replication lag in log entries, and version.

Without a leader, it prints one node's view and exits with 1.`,
		Args: cobra.NoArgs,
	}
	where, asJSON := to(c), c.Flags().Bool("json", false, "print a JSON array")
	c.RunE = func(c *cobra.Command, _ []string) error {
		a, err := newAdmin(*where, s)
		if err != nil {
			return err
		}
		var view peer.View
		err = untilLeader(c.Context(), 3*time.Second, func() (err error) {
			view, _, err = a.members(c.Context())
			return err
		})
		switch {
		case view.Members == nil:
			return err
		case *asJSON:
			return errors.Join(err, json.NewEncoder(s.out).Encode(view.Members))
		}
		table := tabwriter.NewWriter(s.out, 0, 0, 2, ' ', 0)
		fmt.Fprintln(table, "ADDRESS\tROLE\tSTATE\tLAG\tVERSION")
		for _, m := range view.Members {
			version := "-"
			if m.Version > 0 {
				version = strconv.Itoa(m.Version)
			}
			fmt.Fprintf(table, "%s\t%s\t%s\t%d\t%s\n", text.Terminal(m.Addr), m.Role, m.State, m.Lag, version)
		}
		return errors.Join(err, table.Flush())
	}
	return c
}

func memberRemoveCommand(s std) *cobra.Command {
	c := &cobra.Command{
		Use:   "remove [flags] ADDR",
		Short: "Remove a member from the cluster",
		Long: `Remove the member at ADDR, as jobd member list shows it.

The request is refused if the remaining voters would have no reachable quorum. A removed node exits, and can rejoin
only with an empty directory. Afterwards, update --peers and --id on the other nodes.`,
		Args: cobra.ExactArgs(1),
	}
	where := to(c)
	c.RunE = func(c *cobra.Command, args []string) error {
		a, err := newAdmin(*where, s)
		if err != nil {
			return err
		}
		if err := a.remove(c.Context(), args[0]); err != nil {
			return err
		}
		fmt.Fprintf(s.out, "removed %s\n", args[0])
		return nil
	}
	return c
}

// remove removes the member at addr from the cluster. It resolves addr to a node id only once, so
// that a retry cannot remove a new node at the same address.
func (a *admin) remove(ctx context.Context, addr string) error {
	normal, _ := cluster.ParseAddrs([]string{addr}, defaultPort)
	id := ""
	return untilLeader(ctx, leaderWait, func() error {
		view, leader, err := a.members(ctx)
		if err != nil {
			return err
		}
		for _, m := range view.Members {
			if id == "" && (m.Addr == addr || slices.Equal(normal, []string{m.Addr})) {
				id = m.ID
			}
		}
		if id == "" {
			return permanent{fmt.Errorf("%q is not a member: see jobd member list", addr)}
		} else if view.From != view.Leader {
			return fmt.Errorf("the leader %s is unreachable", view.Leader)
		}
		return a.client.Call(ctx, leader, peer.Remove, id)
	})
}
