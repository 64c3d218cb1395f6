package main

import (
	"fmt"
	"log/slog"

	"github.com/spf13/cobra"

	"github.com/fdengine/fullduplex/jobs"
	"github.com/fdengine/fullduplex/pool"
)

// to adds the option that names the nodes, for commands that are clients.
func to(c *cobra.Command) *string {
	return c.Flags().String("to", jobs.Local, "`URL` of all nodes: jobd://HOST:PORT,HOST:PORT,... (jobds:// for TLS), optionally with ?secret-file=FILE&tls-ca=FILE")
}

// connection makes client options of it. Outages are told on s.err.
func connection(to string, s std) (jobs.Options, error) {
	o, err := jobs.ParseURL(to)
	if err != nil {
		return o, fmt.Errorf("--to: %w", err)
	}
	o.Logger = pool.NewLogger(slog.New(slog.NewTextHandler(s.err, nil)))
	return o, nil
}
