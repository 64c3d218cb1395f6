package redis

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/cluster/policy"
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/redis/internal/worker"
)

// These tests check how the client classifies error replies, by their codes.

func TestSplitCommandIsInDoubtIfAnyPartIs(t *testing.T) {
	reply := func(code string) error { return &ServerError{Code: code} }
	unsent, lost := &fdengine.CallError{Fate: fdengine.NotSent}, &fdengine.CallError{Fate: fdengine.MaybeExecuted}
	for _, row := range []struct {
		errs    [2]error
		earlier bool // an earlier send may have run
		want    fdengine.Fate
	}{
		{errs: [2]error{reply("UNAVAILABLE"), reply("OOM")}, want: fdengine.Answered},
		{errs: [2]error{unsent, reply("UNAVAILABLE")}, want: fdengine.NotSent},
		{errs: [2]error{reply("UNAVAILABLE"), reply("UNCERTAIN")}, want: fdengine.MaybeExecuted},
		{errs: [2]error{unsent, reply("UNCERTAIN")}, want: fdengine.MaybeExecuted},
		{errs: [2]error{unsent, lost}, want: fdengine.MaybeExecuted},
		{errs: [2]error{unsent, nil}, want: fdengine.MaybeExecuted},
		{errs: [2]error{unsent, unsent}, earlier: true, want: fdengine.MaybeExecuted},
	} {
		s := splitCmd{keys: make([][]byte, 2), maybe: row.earlier}
		for i, err := range row.errs {
			s.parts = append(s.parts, &splitPart{positions: []int{i}, err: err})
		}
		requireFate(t, row.want, s.failure(bg))
	}
}

func TestErrorCodesAreClassifiedForRetries(t *testing.T) {
	q := &workerQueue{}
	for code, want := range map[string]struct{ consumerWaits, workerWaits, notAccepting bool }{
		"UNCERTAIN":   {true, true, false},
		"UNAVAILABLE": {true, true, false},
		"LOADING":     {true, true, true},
		"MASTERDOWN":  {true, true, true},
		"READONLY":    {true, true, true},
		"NOREPLICAS":  {true, true, true},
		"BUSY":        {true, true, true},
		"CLUSTERDOWN": {true, true, true},
		"TRYAGAIN":    {true, true, false},
		"UNBLOCKED":   {true, true, false},
		"REDIRECT":    {true, true, false},
		"OOM":         {false, true, true},
		"MISCONF":     {false, true, true},
		"WRONGTYPE":   {},
		"NOPERM":      {},
	} {
		err := &ServerError{Code: code}
		_, ofProxy := proxyCodes[code]
		require.Equal(t, !ofProxy, serverAnswered(err), code)
		require.Equal(t, code == "UNAVAILABLE", neverArrived(err), code)
		require.Equal(t, want.consumerWaits, transient(err), code)
		require.Equal(t, want.workerWaits, q.Classify(err) == worker.Temporary, code)
		require.Equal(t, want.notAccepting, Recognise(err) == policy.NotAccepting, code)
	}
}

// A read that was cut or unblocked has spent its time on a healthy server. A refused one has not.
func TestConsumerCountsOnlyRefusalsAsAnOutage(t *testing.T) {
	for code, counts := range map[string]bool{"UNCERTAIN": false, "UNBLOCKED": false, "UNAVAILABLE": true, "LOADING": true} {
		c := consume(t, new(refusingReads), "me", nil)
		err := c.stepFailed(bg, &ServerError{Code: code}, time.Now().Add(-time.Hour))
		require.Equal(t, counts, err != nil, code)
	}
}
