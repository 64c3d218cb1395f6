package fdengine_test

import (
	"math"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/scripted"
)

// The sums of the limits must fit an int of 32 bits too.
func TestLargestLimitsAdmitCommands(t *testing.T) {
	const count, size = 1 << 30, math.MaxInt32
	o := fdengine.Options{Window: count, Queue: count, WindowBytes: size, QueueBytes: size, MaxRequest: size, MaxReply: size}
	bubble(t, setup{Engine: o}, func(t *testing.T, r *rig) {
		for _, token := range []string{"a", "b", "c"} {
			require.NoError(t, r.TrySubmit(scripted.Echo(token), &outcomes{}))
		}
		require.NoError(t, r.Do(bg, scripted.Echo("d")))
	})
}

func TestMaxReplyAboveInt32IsRefused(t *testing.T) {
	if math.MaxInt == math.MaxInt32 {
		t.Skip("no int is too large")
	}
	o := validOptions()
	o.MaxReply = min(3<<30, math.MaxInt)
	require.ErrorContains(t, o.Validate(), "MaxReply is 3221225472")
}
