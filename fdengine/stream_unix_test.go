//go:build unix

package fdengine_test

import (
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/scripted"
)

// Breaking many Streams at once must not take quadratic time, as it would if each one scanned the
// whole queue under the lock. The test compares CPU times, so it must not run in parallel.
func TestManyStreamsBreakQuickly(t *testing.T) {
	cost := func(engines, streams int) time.Duration {
		before := cpuTime(t)
		for range engines {
			bubble(t, setup{NoStart: true, Engine: fdengine.Options{MaxOutage: time.Second}}, func(t *testing.T, r *rig) {
				o := &outcomes{}
				for i := range streams {
					require.NoError(t, r.Stream().TrySubmit(scripted.Echo(itoa(i)), o))
				}
				pass(2 * time.Second)
				require.Equal(t, streams, o.count())
			})
		}
		return cpuTime(t) - before
	}
	require.Less(t, cost(1, 60000), 5*cost(60, 1000))
}

// cpuTime returns the user time of the process.
func cpuTime(t *testing.T) time.Duration {
	var u syscall.Rusage
	require.NoError(t, syscall.Getrusage(syscall.RUSAGE_SELF, &u))
	return time.Duration(u.Utime.Nano())
}
