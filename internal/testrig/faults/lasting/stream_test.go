package lasting

import (
	"context"
	"errors"
	"fmt"
	"math"
	"net"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/redis"
)

// runEndlessScript returns once the server answers BUSY.
func (r *rig) runEndlessScript() {
	r.do("CONFIG SET lua-time-limit 1")
	conn, err := net.Dial("tcp", r.server.Addr())
	require.NoError(r, err)
	r.Cleanup(func() { _ = conn.Close() })
	fmt.Fprint(conn, "EVAL 'while true do end' 0\r\n")
	require.Eventually(r, func() bool { return errorOf(r.admin.Do("PING")) != nil }, patience, time.Millisecond)
}

// eachRefusal runs test under the refusals that Reserve retries. The consumer meets each while it
// reads new entries, and while it claims those that were pending for its name. The test ends with
// repaired, which ends the fault, gets a job with reserve, and checks the log.
func eachRefusal(t *testing.T, maxOutage time.Duration, test func(r *rig, code string, repaired func(reserve func() error))) {
	for code, fault := range map[string]struct {
		inject func(*rig)
		repair string
	}{
		"READONLY":   {(*rig).demote, "REPLICAOF NO ONE"},
		"MASTERDOWN": {(*rig).demoteStale, "REPLICAOF NO ONE"},
		"NOREPLICAS": {sends("CONFIG SET min-replicas-to-write 1"), "CONFIG SET min-replicas-to-write 0"},
		"BUSY":       {(*rig).runEndlessScript, "SCRIPT KILL"},
	} {
		for step, prepare := range map[string]string{"read": "PING", "claim": "XREADGROUP GROUP workers me STREAMS jobs >"} {
			t.Run(code+"/"+step, func(t *testing.T) {
				r := newRig(t, maxOutage)
				r.do(prepare)
				require.NoError(t, r.client.Set(bounded(t), "connected", "1"))
				began, dials := time.Now(), r.dials()
				fault.inject(r)
				test(r, code, func(reserve func() error) {
					require.Contains(t, r.log.await(t, "cannot reserve jobs")[0], code)
					r.do(fault.repair)
					require.NoError(t, reserve())
					r.log.await(t, "reserves jobs again")
					require.Len(t, r.log.await(t, "cannot reserve jobs"), 1)
					requireBackoff(t, r.dials()-dials, 15, began)
				})
			})
		}
	}
}

func TestReserveReportsARefusalAfterMaxOutage(t *testing.T) {
	eachRefusal(t, maxOutage, func(r *rig, code string, repaired func(func() error)) {
		const workers = 50 // too many to wait for a MaxOutage each
		c, ctx := r.consumer(), bounded(r.T)
		began, results := time.Now(), make(chan error, workers)
		for range workers {
			go func() { results <- errorOf(c.Reserve(ctx)) }()
		}
		for range workers {
			err := <-results
			require.NoError(r, ctx.Err())
			require.GreaterOrEqual(r, time.Since(began), maxOutage)
			require.ErrorIs(r, err, fdengine.ErrUnavailable)
			require.Equal(r, fdengine.NotSent, fdengine.FateOf(err))
			var refusal *redis.ServerError
			require.ErrorAs(r, err, &refusal)
			require.Equal(r, code, refusal.Code)
		}
		repaired(func() error { // none of the three jobs is left to expire
			return errors.Join(errorOf(c.Reserve(ctx)), errorOf(c.Reserve(ctx)), errorOf(c.Reserve(ctx)))
		})
	})
}

func TestReserveWithoutMaxOutageLogsAndWaits(t *testing.T) {
	for _, unlimited := range []time.Duration{-1, math.MaxInt64} {
		eachRefusal(t, unlimited, func(r *rig, _ string, repaired func(func() error)) {
			c, ctx := r.consumer(), bounded(r.T)
			result := make(chan error, 1)
			go func() { result <- errorOf(c.Reserve(ctx)) }()
			repaired(func() error { return <-result })
		})
	}
}

func TestShortDeadlinesDoNotHideARefusal(t *testing.T) {
	eachRefusal(t, maxOutage, func(r *rig, code string, _ func(func() error)) {
		c, ctx := r.consumer(), bounded(r.T)
		var err error
		for !errors.Is(err, fdengine.ErrUnavailable) {
			short, cancel := context.WithTimeout(ctx, maxOutage/4)
			_, err = c.Reserve(short)
			cancel()
			require.NoError(r, ctx.Err())
		}
		require.ErrorContains(r, err, code)
	})
}
