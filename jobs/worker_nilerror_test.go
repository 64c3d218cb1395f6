package jobs_test

import (
	"context"
	"io/fs"
	"net"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/jobs"
	"github.com/fdengine/fullduplex/jobs/server"
	"github.com/fdengine/fullduplex/panics"
)

// If a handler returns or panics with a typed nil pointer as its error, the job fails and the worker
// survives, although the error's methods panic.
func TestWorkerSurvivesNilPointerError(t *testing.T) {
	o := jobs.Options{Addrs: []string{start(t, server.Options{}).Addr()}}
	c := connect(t, o)
	for id, failure := range map[string]error{
		"in-error":  (*net.ParseError)(nil),
		"in-unwrap": (*fs.PathError)(nil),
		"in-is":     (*jobs.Refusal)(nil),
		"as-panic":  (*panics.Error)(nil),
		"panicked":  (*fs.PathError)(nil),
	} {
		_, err := c.Submit(t.Context(), jobs.Job{ID: id, Queue: id, Tries: 1})
		require.NoError(t, err)
		ctx, stop := context.WithCancel(t.Context())
		require.NoError(t, jobs.Worker{Options: o, Queue: id, Handle: func(context.Context, *jobs.Record) ([]byte, error) {
			stop()
			if id == "panicked" {
				panic(failure)
			}
			return nil, failure
		}}.Run(ctx))
		j, err := c.Get(t.Context(), id)
		require.NoError(t, err)
		require.Equal(t, jobs.Failed, j.State, id)
		require.Contains(t, string(j.Output), "nil", id)
	}
}
