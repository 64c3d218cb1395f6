package main

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/testserver"
)

// One of two replicas is frozen before the last job. The run may end only when that replica has the job.
func TestEveryTargetWaitsForAFrozenReplica(t *testing.T) {
	t.Parallel()
	nodes := testserver.StartNodes(t, 2)
	primary, frozen := nodes[0], nodes[2]

	lengths := map[string][]string{"list=mail": {"LLEN", "mail"}, "stream=mail": {"XLEN", "mail"}}
	for name, queue := range frameworkQueues {
		lengths[frameworkQuery(name)] = queue.length()
	}
	for query, length := range lengths {
		for kind, job := range map[string]string{"no id": `{"payload":[%d]}`, "id": `{"id":"job-%d","payload":[%[1]d]}`} {
			t.Run(query+"/"+kind, func(t *testing.T) {
				primary.Text("FLUSHALL")
				s, errs := pipedUntilEnd(t, func(write func(string), ended <-chan struct{}) {
					write(fmt.Sprintf(job+"\n", 1))
					confirmed := func() bool {
						return primary.Int(length...) == 1 && primary.Replicated(2) == nil && !waitsForReplicas(primary)
					}
					require.True(t, awaitOrEnd(t, ended, confirmed))

					testserver.RequireHeldByReplica(t, primary, frozen, func() error {
						write(fmt.Sprintf(job+"\n", 2))
						<-ended
						return nil
					})
				}, "--replicas", "2", "--limit", "2", "--to", "redis://"+primary.Addr()+"?"+query)

				require.Zero(t, s.Exit, errs)
				require.EqualValues(t, 2, s.Answered)
				require.Equal(t, 2, frozen.Int(length...))
			})
		}
	}
}

// The job that has the id may itself be lost in a failover, so a duplicate needs the replica too.
func TestAnIDThatAFrameworkHoldsIsInDoubtUntilConfirmed(t *testing.T) {
	t.Parallel()
	const job = `{"id":"same","payload":[1]}` + "\n"
	testserver.EscalateAfterPause(t, testserver.ShortTimeout, func(outage time.Duration) bool {
		primary, replica := testserver.StartReplicated(t)
		stopped := false
		s, errs := pipedUntilEnd(t, func(write func(string), ended <-chan struct{}) {
			write(job)
			confirmed := func() bool { return replica.Int("LLEN", frameworkQueues["rq"].list) == 1 && !waitsForReplicas(primary) }
			stopped = awaitOrEnd(t, ended, confirmed)
			if stopped {
				replica.Stop()
				write(job)
			}
		}, "--replicas", "1", "--max-outage", outage.String(), "--to", "redis://"+primary.Addr()+"?rq=mail&task=deliver")

		require.Equal(t, exitFailed, s.Exit, errs)
		require.Zero(t, s.Known, errs)
		if !stopped || s.Answered == 0 || !strings.Contains(s.Error, "not confirmed") {
			t.Log(errs) // the time ran out before the first WAIT for the duplicate returned
			return false
		}

		require.EqualValues(t, 1, s.Maybe, errs)
		return true
	})
}
