package main

import (
	"context"
	"runtime/metrics"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

func TestIdleProxyForcesACollectionAfterTheInterval(t *testing.T) {
	forced := func() uint64 {
		s := []metrics.Sample{{Name: "/gc/cycles/forced:gc-cycles"}}
		metrics.Read(s)
		return s[0].Value.Uint64()
	}
	synctest.Test(t, func(t *testing.T) {
		ctx, stop := context.WithCancel(t.Context())
		defer stop()
		before := forced()
		go releaseMemory(ctx)
		time.Sleep(releaseEvery - time.Millisecond)
		require.Equal(t, before, forced())
		// An interval in which the runtime collected by itself is skipped, so allow several.
		time.Sleep(3 * releaseEvery)
		require.Greater(t, forced(), before)
	})
}
