//go:build unix

package main

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/faults/tally"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
)

// failoverJobCount returns the number of jobs that submitWithFailover submits.
func failoverJobCount() int { return tally.Count(400, 5000) }

// submitWithFailover submits jobs with --failover to a tube on each of the servers one and two. If fail is
// not nil, it is called once the first server has half of the jobs. --max-outage is a minute, unless
// args set it.
func submitWithFailover(t *testing.T, one, two string, fail func(), args ...string) (s summary, errs string) {
	t.Helper()
	args = append([]string{"submit", "--to", "beanstalk://" + one + "/in", "--to", "beanstalk://" + two + "/in",
		"--failover", "--json", "--rate", "10000", "--max-outage", "1m", "--format", "lines"}, args...)
	in, feed := io.Pipe()
	defer feed.Close()
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		defer in.Close()
		var out, stderr bytes.Buffer
		run(args, std{in, &out, &stderr})
		errs = stderr.String()
		assert.NoError(t, json.Unmarshal(out.Bytes(), &s))
	}()
	n := failoverJobCount()
	for i := range n {
		if i == n*3/5 && fail != nil { // the rest of the input waits, so the run cannot finish first
			w := testserver.AskTubes(t, one)
			if awaitOrEnd(t, ended, func() bool { return w.Stat("stats", "total-jobs") >= n/2 }) {
				fail()
			}
		}
		if _, err := fmt.Fprintln(feed, "job", i); err != nil {
			break // the run has given up
		}
	}
	require.NoError(t, feed.Close())
	<-ended
	return s, errs
}

// requireAllAccepted checks that a run of submitWithFailover read its whole input.
func requireAllAccepted(t *testing.T, s summary, errs string) {
	t.Helper()
	require.Len(t, s.Targets, 2, errs)
	require.EqualValues(t, failoverJobCount(), s.Accepted, errs)
}

func drain(t *testing.T, p *testserver.Process) {
	t.Helper()
	require.NoError(t, syscall.Kill(p.Pid(), syscall.SIGUSR1))
}

func TestFailoverStoresEachJobOnceWhenAServerDrains(t *testing.T) {
	t.Parallel()
	one, two := testserver.StartBeanstalkd(t), testserver.StartBeanstalkd(t)
	s, errs := submitWithFailover(t, one.Addr(), two.Addr(), func() { drain(t, one) }, "--verify")
	requireAllAccepted(t, s, errs)
	require.Zero(t, s.Exit, errs)
	require.Equal(t, []int64{int64(failoverJobCount()), 0, 0, 0, 0}, []int64{s.Answered, s.Failed, s.Maybe, *s.Lost, *s.Duplicated})

	first, second := testserver.AskTubes(t, one.Addr()).Count("in"), testserver.AskTubes(t, two.Addr()).Count("in")
	require.Len(t, first, failoverJobCount()-len(second))
	for body, n := range second {
		require.Equal(t, 1, n+first[body])
	}
	require.Equal(t, []int64{int64(len(first)), int64(len(second))}, []int64{s.Targets[0].Answered, s.Targets[1].Answered})
	require.NotEmpty(t, second)
	for i, p := range []*testserver.Process{one, two} {
		require.Contains(t, errs, fmt.Sprintf("%s/in: accepted=%d answered=%d", p.Addr(), s.Targets[i].Accepted, s.Targets[i].Answered))
	}
}

func TestFailoverLeavesOnlyDeadServersJobsInDoubt(t *testing.T) {
	t.Parallel()
	for _, retries := range []string{"0", "3"} {
		t.Run("retries="+retries, func(t *testing.T) {
			t.Parallel()
			testserver.EscalateAfterPause(t, testserver.ShortTimeout, func(outage time.Duration) bool {
				one, two := testserver.StartBeanstalkd(t), testserver.StartBeanstalkd(t)
				s, errs := submitWithFailover(t, one.Addr(), two.Addr(), one.Kill9, "--retries", retries, "--max-outage", outage.String())
				if s.Error != "" && metSilence(t, errs) {
					return false
				}

				requireAllAccepted(t, s, errs)
				require.Contains(t, s.Error, "has no binlog", errs)
				require.Equal(t, s.Targets[0].Answered, *s.Lost)
				require.Zero(t, s.Failed+s.NotSent)
				require.Equal(t, s.Maybe, s.Targets[0].Maybe)
				require.EqualValues(t, failoverJobCount(), s.Answered+s.Maybe)
				require.Len(t, testserver.AskTubes(t, two.Addr()).Count("in"), int(s.Targets[1].Answered))
				return true
			})
		})
	}
}

func TestFailoverSkipsServerDownOrDrainingAtStart(t *testing.T) {
	t.Parallel()
	one, two := testserver.StartBeanstalkd(t), testserver.StartBeanstalkd(t)
	drain(t, one)
	requireSkipped := func(s summary, errs string) {
		requireAllAccepted(t, s, errs)
		require.Zero(t, s.Exit, errs)
		require.EqualValues(t, failoverJobCount(), s.Targets[1].Answered)
		require.Zero(t, *s.Lost)
	}
	requireSkipped(submitWithFailover(t, one.Addr(), two.Addr(), nil, "--verify"))

	// The run waits --max-outage for the server that is down, but that also limits the other's dials.
	testserver.EscalateAfterPause(t, testserver.ShortTimeout, func(outage time.Duration) bool {
		s, errs := submitWithFailover(t, testserver.FreeAddr(t), two.Addr(), nil, "--verify", "--max-outage", outage.String())
		if s.Exit != 0 && metSilence(t, errs) {
			return false
		}
		requireSkipped(s, errs)
		return true
	})

	drain(t, two)
	s, errs := submitWithFailover(t, one.Addr(), two.Addr(), nil)
	requireAllAccepted(t, s, errs)
	require.Equal(t, exitFailed, s.Exit)
	require.EqualValues(t, failoverJobCount(), s.Failed)
	require.Contains(t, errs, fmt.Sprint(failoverJobCount(), " refused: beanstalkd: DRAINING"))
}

func TestFailoverRequiresSeveralCompatibleTubes(t *testing.T) {
	t.Parallel()
	for _, to := range []string{"redis://127.0.0.1:1", "beanstalk://127.0.0.1:1/in?body=job", "embedded:"} {
		code, _, errs := jobsub("{\"payload\":1}\n", "submit", "--failover", "--to", "beanstalk://127.0.0.1:2/in", "--to", to)
		require.Equal(t, exitFailed, code)
		require.Contains(t, errs, "failover is for beanstalk://host:port/TUBE targets only, all with the same body parameter")
	}
	code, out, errs := jobsub("a\n", "submit", "--failover", "--dry-run", "--format", "lines", "--to", "beanstalk://a/in", "--to", "beanstalk://b/in")
	require.Zero(t, code, errs)
	require.Contains(t, out, "beanstalk://a:11300/in: jobs=1 ")
	code, _, errs = jobsub("a\n", "submit", "--failover", "--to", "beanstalk://a/in")
	require.Equal(t, exitFailed, code)
	require.Contains(t, errs, "failover needs several targets")
}
