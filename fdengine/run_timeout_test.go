package fdengine_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/carry"
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/attempt"
	"github.com/fdengine/fullduplex/internal/testrig/scripted"
)

// The calls that replace a run keep its deadline.
func TestSplitRunKeepsItsDeadline(t *testing.T) {
	for name, disturbance := range map[string]scripted.Action{
		"lost connection": {DropBefore: true},
		"refusal":         scripted.Refuse("BUSY"),
	} {
		t.Run(name, func(t *testing.T) {
			server := script{"c2": func(attempt int) scripted.Action {
				if attempt == 1 {
					return disturbance
				}
				return scripted.Stall()
			}}
			bubble(t, setup{Server: server.options()}, func(t *testing.T, r *rig) {
				const timeout = 500 * ms
				began, errs := time.Now(), make([]error, 3)
				_ = r.DoBatch(&attempt.Context{Context: bg, State: attempt.State{Began: began, Timeout: timeout}}, replayBatch(3), errs)
				failsAs(t, errs[2], carry.MaybeExecuted, fdengine.ErrTimeout)
				require.InDelta(t, timeout, time.Since(began), float64(10*ms))
			})
		})
	}
}
