package server

import (
	"errors"
	"fmt"
	"math"
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/testserver"
	"github.com/fdengine/fullduplex/jobs/internal/node"
	"github.com/fdengine/fullduplex/jobs/internal/queue"
	"github.com/fdengine/fullduplex/jobs/wire"
)

func submitOf100Bytes(id string) wire.Submit {
	return wire.Submit{Job: wire.Job{ID: id, Queue: "q", Payload: make([]byte, 100)}}
}

func submitError(frame []byte) error {
	_, err := wire.ReadIndex(frame)
	return err
}

func TestPipelinedSubmitsStopExactlyAtALimit(t *testing.T) {
	t.Parallel()
	for name, limits := range map[string]node.Limits{
		"max-jobs": {MaxJobs: 50}, "max-records": {MaxRecords: 50}, "max-bytes": {MaxBytes: 5000},
	} {
		t.Run(name, func(t *testing.T) {
			s := start(t, Options{Limits: limits})
			clients := []*client{dialLeader(t, s), dialLeader(t, s), dialLeader(t, s), dialLeader(t, s)}
			for i, c := range clients {
				var pipeline []wire.Request
				for j := range 40 {
					pipeline = append(pipeline, submitOf100Bytes(fmt.Sprint(i, "-", j)))
				}
				c.send(pipeline...)
			}
			var accepted, stored []string
			for i, c := range clients {
				for j := range 40 {
					if err := submitError(c.next()); err == nil {
						accepted = append(accepted, fmt.Sprint(i, "-", j))
					} else {
						require.ErrorIs(t, err, wire.Full)
						require.ErrorContains(t, err, "--"+name)
					}
				}
			}
			page, err := wire.ReadPage(clients[0].do(wire.List{Count: 1000}))
			require.NoError(t, err)
			for _, j := range page.Jobs {
				stored = append(stored, j.ID)
			}
			require.Len(t, stored, 50)
			require.ElementsMatch(t, accepted, stored)

			var metrics strings.Builder
			s.metrics(&metrics)
			bound := max(limits.MaxBytes, 50)
			for metric, want := range map[string]int64{"limit": bound, "limit_current": bound, "submits_refused_total": 110} {
				require.Contains(t, metrics.String(), fmt.Sprintf("\njobd_%s{limit=%q} %d\n", metric, name, want))
			}
		})
	}
}

func TestLimitCheckCountsEarlierRequestsInPipeline(t *testing.T) {
	t.Parallel()
	for _, limits := range []node.Limits{{MaxJobs: 1}, {MaxBytes: 100}} {
		c := dialLeader(t, start(t, Options{Limits: limits}))
		a, b := submitOf100Bytes("a"), submitOf100Bytes("b")
		c.send(a, a, testSubmit("a"), b, wire.Cancel{ID: "a"}, b, wire.Lease{Queue: "q", Count: 1, For: time.Hour}, testSubmit("c"))
		for _, want := range []error{nil, wire.Exists, wire.Conflict, wire.Full} {
			require.ErrorIs(t, submitError(c.next()), want)
		}
		require.NoError(t, wire.ReadOK(c.next()))
		require.NoError(t, submitError(c.next()), "cancel makes room")
		leased, err := wire.ReadJobs(c.next())
		require.NoError(t, err)
		require.ErrorIs(t, submitError(c.next()), wire.Full, "a running job counts")
		c.send(wire.Finish{ID: "b", Token: leased[0].Token, Output: make([]byte, 500)}, testSubmit("c"))
		require.NoError(t, wire.ReadOK(c.next()))
		require.NoError(t, submitError(c.next()), "done makes room")
	}
}

func lowDisk(t *testing.T) node.Limits {
	if runtime.GOOS == "windows" {
		t.Skip("free disk space is not measured")
	}
	return node.Limits{MinFree: math.MaxInt64}
}

func TestABacklogDrainsWhileTheDiskIsLow(t *testing.T) {
	t.Parallel()
	o := Options{Dir: t.TempDir()}
	s := start(t, o)
	c := dialLeader(t, s)
	require.NoError(t, errors.Join(submitError(c.do(testSubmit("a"))), submitError(c.do(testSubmit("b"))), c.Close(), s.Close()))
	o.Limits = lowDisk(t)
	s = start(t, o)
	c = dialLeader(t, s)
	require.ErrorContains(t, submitError(c.do(testSubmit("c"))), "FULL the disk is nearly full")
	require.ErrorIs(t, submitError(c.do(testSubmit("a"))), wire.Exists)
	require.NoError(t, wire.ReadOK(c.do(wire.Cancel{ID: "b"})))

	// The first lease must expire. Each pause of the process extends it by 10 s.
	const wait = 30 * time.Second
	var token uint64
	giveUp := time.Now().Add(2 * time.Minute)
	for _, d := range []time.Duration{200 * time.Millisecond, time.Hour} {
		var leased []wire.Record
		var asked time.Time
		for len(leased) == 0 && time.Now().Before(giveUp) {
			var err error
			asked = time.Now()
			leased, err = wire.ReadJobs(c.do(wire.Lease{Queue: "q", Count: 1, For: d, Wait: wait}))
			require.NoError(t, err)
		}
		require.Len(t, leased, 1)
		require.Less(t, time.Since(asked), wait, "the expiry did not wake the request")
		token = leased[0].Token
	}

	require.NoError(t, wire.ReadOK(c.do(wire.Finish{ID: "a", Token: token})))
	require.NoError(t, s.node.Ready(), "workers must still be routed here")
}

func TestFollowerLimitsRejectSubmitsButNotReplication(t *testing.T) {
	t.Parallel()
	for name, limits := range map[string]node.Limits{"min-free": lowDisk(t), "max-jobs": {MaxJobs: 1}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			o := Options{Failover: 30 * time.Second}
			leader := start(t, o)
			c, accepted := dialLeader(t, leader), 0
			submit := func() error {
				err := submitError(c.do(testSubmit(fmt.Sprint(accepted))))
				if err == nil {
					accepted++
				}
				return err
			}
			require.NoError(t, errors.Join(submit(), submit(), submit()))
			o.Addr, o.Limits = testserver.FreeAddrs(t, 1)[0], limits
			o.Peers = []string{leader.Addr(), o.Addr}
			follower := start(t, o)
			var err error
			require.Eventually(t, func() bool {
				err = submit()
				return err != nil
			}, time.Minute, 50*time.Millisecond)
			require.ErrorIs(t, err, wire.Full)
			require.Regexp(t, "--"+name+" .* on "+o.Addr, err.Error())
			require.Eventually(t, func() (same bool) {
				follower.node.View(func(s *queue.State) { same = s.Len() == accepted })
				return same
			}, time.Minute, 10*time.Millisecond)
		})
	}
}
