package pool_test

import (
	"runtime/debug"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/pool"
)

// The socket check must not allocate, because an engine runs it before each command of an
// infrequent caller.
func TestQuietAllocatesNothing(t *testing.T) {
	if info, _ := debug.ReadBuildInfo(); slices.Contains(info.Settings, debug.BuildSetting{Key: "-race", Value: "true"}) {
		t.Skip("the race detector makes sync.Pool forget")
	}
	p := newPool(t, pool.Options{Addr: listen(t, drain)})
	c := lease(t, p)
	defer p.Put(c)
	quiet := true
	require.Zero(t, testing.AllocsPerRun(100, func() { quiet = quiet && c.Quiet() }))
	require.True(t, quiet)
}
