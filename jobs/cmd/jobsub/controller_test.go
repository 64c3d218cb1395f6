package main

import (
	"context"
	"errors"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/jobs"
	"github.com/fdengine/fullduplex/jobs/internal/testnode"
	"github.com/fdengine/fullduplex/jobs/server"
	"github.com/fdengine/fullduplex/jobs/wire"
)

func TestSubmitWaitAndListReportFinishedJobs(t *testing.T) {
	to := "jobd://" + testnode.Start(t, server.Options{}).Addr()
	o, err := jobs.ParseURL(to)
	require.NoError(t, err)
	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan error, 1)
	go func() {
		ended <- jobs.Worker{Options: o, Queue: "q", Parallel: 2, Handle: func(_ context.Context, j *wire.Record) ([]byte, error) {
			if string(j.Payload) == "3" {
				return nil, errors.New("no")
			}
			return []byte("first\nlast\n"), nil
		}}.Run(ctx)
	}()

	in := `{"id":"a","queue":"q","payload":1}` + "\n" + `{"queue":"q","payload":2}` + "\n"
	code, out, errs := jobsub(in, "submit", "--to", to, "--wait")
	require.Zero(t, code, errs)
	require.Contains(t, out, "accepted=2 answered=2")
	require.Contains(t, errs, "ended: done=2 failed=0 canceled=0")
	client, err := jobs.New(o)
	require.NoError(t, err)
	defer client.Close()
	_, err = client.Submit(t.Context(), wire.Job{ID: "b", Queue: "q", Payload: []byte("3"), Tries: 1})
	require.NoError(t, err)
	code, out, errs = jobsub(in+`{"id":"b","queue":"q","payload":3}`, "submit", "--to", to, "--wait")
	require.Equal(t, exitFailed, code)
	require.Contains(t, out, "known=2")
	require.Contains(t, errs, "ended: done=2 failed=1 canceled=0")
	code, out, errs = jobsub("", "list", "--to", to, "--state", "done")
	require.Zero(t, code, errs)
	require.Contains(t, out, "done\t1\tq\ta\t\"last\"\n")
	code, _, errs = jobsub("", "submit", "--to", "redis://127.0.0.1:1", "--wait")
	require.Equal(t, exitFailed, code)
	require.Contains(t, errs, "--wait is for one --to jobd://")
	cancel()
	require.NoError(t, <-ended)
}
