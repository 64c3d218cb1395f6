package main

import (
	"fmt"
	"log/slog"

	"github.com/spf13/cobra"

	"github.com/fdengine/fullduplex/internal/tlscert"
	"github.com/fdengine/fullduplex/jobs"
	"github.com/fdengine/fullduplex/jobs/internal/textfile"
	"github.com/fdengine/fullduplex/pool"
)

// to adds the --to flag, the URL of the cluster's nodes, to a client command.
func to(c *cobra.Command) *string {
	return c.Flags().String("to", jobs.Local, "`URL` of all nodes: jobd://HOST:PORT,HOST:PORT,... (jobds:// for TLS), optionally with ?secret-file=FILE&tls-ca=FILE")
}

// clientOptions parses the value of --to into client options. The client logs outages to s.err.
func clientOptions(to string, s std) (jobs.Options, error) {
	o, err := jobs.ParseURL(to)
	if err != nil {
		return o, fmt.Errorf("--to: %w", err)
	}
	o.Logger = pool.NewLogger(slog.New(slog.NewTextHandler(s.err, nil)))
	return o, nil
}

// warnOfUnfinished names a tls-ca file of --to that has an unfinished block. It is for commands
// without a logging client, which would do so itself.
func warnOfUnfinished(to string, s std) {
	for _, file := range tlscert.UnfinishedIn(textfile.Read, to) {
		slog.New(slog.NewTextHandler(s.err, nil)).Warn(tlscert.UnfinishedWarning, "file", file)
	}
}
