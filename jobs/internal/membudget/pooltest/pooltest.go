// Package pooltest puts memory budgets under pressure in tests.
package pooltest

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/jobs/internal/membudget"
)

// Occupy reserves all of pool, so that a large request must wait. Of the returned functions,
// awaitWaiter blocks until a request is waiting, and release frees the memory.
func Occupy(t *testing.T, pool *membudget.Pool) (awaitWaiter, release func()) {
	AwaitEmpty(t, pool)
	overflow, rest := pool.NewShare(), pool.NewShare()
	overflow.Set(1 << 29)
	rest.Set(1 << 29)
	awaitWaiter = func() {
		t.Helper()
		require.Eventually(t, func() bool { return pool.Waiting() > 0 }, time.Minute, time.Millisecond)
	}
	release = func() {
		rest.Release()
		overflow.Release()
	}
	t.Cleanup(release)
	return awaitWaiter, release
}

// AwaitEmpty waits until all shares of pool are released.
func AwaitEmpty(t *testing.T, pool *membudget.Pool) {
	t.Helper()
	require.Eventually(t, func() bool { return pool.Held() == 0 }, time.Minute, time.Millisecond, "a share has leaked")
}
