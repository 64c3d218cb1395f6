package jobs_test

import (
	"context"
	"errors"
	"fmt"
	"os/exec"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/jobs"
	"github.com/fdengine/fullduplex/jobs/server"
	"github.com/fdengine/fullduplex/jobs/wire"
)

func TestHistoryKeepsBothHandlerErrorAndOutput(t *testing.T) {
	t.Parallel()
	o := jobs.Options{Addrs: []string{start(t, server.Options{}).Addr()}}
	c, refused := connect(t, o), errors.New("refused")
	cases := map[string]struct {
		output string
		err    error
		reason string // regular expression for the recorded reason
	}{
		"failed":    {"log", refused, "^refused$"},
		"delayed":   {"log", jobs.RetryAfter(time.Hour, refused), "^refused$"},
		"final":     {"log", fmt.Errorf("%w: %w", refused, jobs.ErrDoNotRetry), "^refused: "},
		"long":      {"log", fmt.Errorf("get %s: %w", strings.Repeat("€", 999), refused), "^get €+…€+: refused$"},
		"in output": {"refused", refused, "^$"},
		"typed nil": {"log", (*exec.ExitError)(nil), "^<nil>$"},
	}
	run(t, jobs.Worker{Options: o, Queue: "q"}, func(_ context.Context, j *wire.Record) ([]byte, error) {
		return []byte(cases[j.ID].output), cases[j.ID].err
	})
	for id, want := range cases {
		_, err := c.Submit(t.Context(), wire.Job{ID: id, Queue: "q", Tries: 1})
		require.NoError(t, err)
		j := ended(t, c, id)
		require.Equal(t, []string{want.output, want.output}, []string{string(j.Output), string(j.Errors[0].Output)})
		require.Regexp(t, want.reason, j.Errors[0].Reason)
	}
}

func TestFailureIsResentWithoutReasonToOlderCluster(t *testing.T) {
	var leased atomic.Bool
	reported := make(chan wire.Finish, 1)
	addr := fakeNode(t, func(q wire.Request) []byte {
		switch q := q.(type) {
		case wire.Hello:
			return wire.AppendWelcome(nil, wire.Welcome{Term: 1})
		case wire.WithReason:
			return wire.AppendError(nil, wire.Invalid)
		case wire.LeaseNext:
			reported <- *q.Finish
			return wire.AppendJobs(nil, nil)
		case wire.LeaseOnce:
			if leased.Swap(true) {
				return wire.AppendJobs(nil, nil)
			}
			return wire.AppendJobs(nil, []wire.Record{{Job: wire.Job{ID: "a", Tries: 2}, Token: 7, Runs: 1}})
		}
		return wire.AppendOK(nil)
	})
	run(t, jobs.Worker{Options: jobs.Options{Addrs: []string{addr}}, Queue: "q"}, func(context.Context, *wire.Record) ([]byte, error) {
		return []byte("log"), errors.New("refused")
	})
	require.Equal(t, wire.Finish{ID: "a", Token: 7, Failed: true, Output: []byte("log")}, <-reported)
}
