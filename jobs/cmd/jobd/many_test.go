package main

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/relay"
	"github.com/fdengine/fullduplex/jobs"
)

// submitNumbered submits n jobs with one try to a queue, and returns their ids.
func submitNumbered(t *testing.T, c *jobs.Client, queue string, n int) (ids []string) {
	for i := range n {
		ids = append(ids, fmt.Sprint(queue, "-", i))
	}

	all := func(yield func(jobs.Job) bool) {
		for _, id := range ids {
			if !yield(jobs.Job{ID: id, Queue: queue, Tries: 1}) {
				return
			}
		}
	}
	for _, err := range c.SubmitAll(t.Context(), all) {
		require.NoError(t, err)
	}
	return ids
}

func TestManyArgumentsShareTheirRoundTrips(t *testing.T) {
	t.Parallel()
	cluster := startNodes(t, 1, time.Second)
	c := cluster.connect()
	var trips relay.Trips
	link := relay.Start(t, cluster.addrs[0], relay.Options{OnLink: trips.Watch})

	runs := 0
	for command, past := range map[string]string{"job cancel": "canceled", "queue pause": "paused", "queue resume": "resumed"} {
		trips.AtMost(t, 10, func() func() {
			runs++
			names := submitNumbered(t, c, fmt.Sprint("q", runs), 201)
			args := append(strings.Fields(command), "--to", "jobd://"+link.Addr())

			return func() {
				var out, errs lockedBuffer
				require.Equal(t, exitDone, run(append(args, names...), std{&out, &errs}), &errs)
				require.Equal(t, past+" "+strings.Join(names, "\n"+past+" ")+"\n", out.String())
			}
		})
	}

	submitNumbered(t, c, "r", 2)
	cluster.cli(exitFailed, "job cancel r-0 x r-1 y r-0", `(?s)^canceled r-0\ncanceled r-1\n.*x: no such job.*y: no such job`)
}

func TestRetriedJobsKeepTheOrderOfTheArguments(t *testing.T) {
	t.Parallel()
	cluster := startNodes(t, 1, time.Second)
	c := cluster.connect()
	ids := submitNumbered(t, c, "q", 20)
	failAll := func() (order []string) {
		leased, err := c.Lease(t.Context(), jobs.Lease{Queue: "q", Count: len(ids), For: time.Hour})
		require.NoError(t, err)
		for _, j := range leased {
			require.NoError(t, c.Fail(t.Context(), &j, nil))
			order = append(order, j.ID)
		}
		return order
	}

	failAll()
	cluster.cli(exitDone, "job retry "+strings.Join(ids, " "), "retried")
	require.Equal(t, ids, failAll())
}
