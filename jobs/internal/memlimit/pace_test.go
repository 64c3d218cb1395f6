package memlimit

import (
	"runtime"
	"runtime/metrics"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestGOGCFollowsTheLiveHeap(t *testing.T) {
	await := func(percent uint64) {
		require.Eventually(t, func() bool {
			runtime.GC()
			gogc := []metrics.Sample{{Name: "/gc/gogc:percent"}}
			metrics.Read(gogc)
			return gogc[0].Value.Uint64() == percent
		}, time.Minute, time.Millisecond)
	}
	PaceCollector()
	large := make([]byte, 170<<20)
	await(40)
	snapshot := make([]byte, 80<<20)
	release := Transient(int64(len(snapshot)))
	await(27) // the heap may grow by 40% of the 170 MiB that is not transient, which is 27% of all 250 MiB
	release()
	await(40)
	runtime.KeepAlive(snapshot)
	runtime.KeepAlive(large)
	await(100)
}
