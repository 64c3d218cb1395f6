package main

import (
	"errors"
	"io"
	"os"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestAnswerRepliesToEachRequest(t *testing.T) {
	var out strings.Builder
	double := func(d time.Duration) (time.Duration, error) {
		if d == 0 {
			return 0, errors.New("empty slice")
		}
		return 2 * d, nil
	}
	require.NoError(t, answer(strings.NewReader("1\n20\n"), &out, double))
	require.EqualError(t, answer(strings.NewReader("3\n0\n4\n"), &out, double), "empty slice")
	require.Error(t, answer(strings.NewReader("soon\n"), &out, double))
	require.Equal(t, "2\n40\n6\n", out.String())
}

func TestWorkerConnectsOnceAndVerifiesEachSlice(t *testing.T) {
	var calls atomic.Int64
	var events []string
	c := contender{open: func(string, load) (client, error) {
		events = append(events, "open")
		return client{
			caller: func(int) func() error { return func() error { calls.Add(1); return nil } },
			verify: func(n int64) error {
				require.Equal(t, calls.Swap(0), n)
				require.GreaterOrEqual(t, n, int64(3))
				events = append(events, "verify")
				return nil
			},
			close: func() error { events = append(events, "close"); return nil },
		}, nil
	}}
	require.NoError(t, runContender(strings.NewReader("0\n0\n"), io.Discard, c, load{callers: 3}, "", 0))
	require.Equal(t, []string{"open", "verify", "verify", "close"}, events)
	require.Zero(t, calls.Load())
}

func TestWorkerProcessServesSlicesUntilStopped(t *testing.T) {
	w, err := new(run).startWorker(os.Args[0], pipelined[0].name, ours, listen(t, "+OK\r\n"))
	require.NoError(t, err)
	defer w.stop()
	for range 2 {
		r, err := request[result](w, time.Millisecond)
		require.NoError(t, err)
		require.Positive(t, r[rate])
	}
	require.NoError(t, w.stop())
}

func TestWorkerFailureReachesTheDriver(t *testing.T) {
	w, err := new(run).startWorker(os.Args[0], pipelined[0].name, ours, listen(t, "-ERR refused\r\n"))
	require.NoError(t, err)
	defer w.stop()
	for range 2 { // the second request must get the same error, although the worker has exited
		_, err = request[result](w, time.Millisecond)
		require.ErrorContains(t, err, "ERR refused")
	}
}
