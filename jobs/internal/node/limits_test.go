package node

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/jobs/internal/memlimit"
	"github.com/fdengine/fullduplex/jobs/wire"
)

func TestDefaultLimitsScaleWithDiskAndMemory(t *testing.T) {
	for _, c := range []struct {
		disk, memory int64
		want         Limits
	}{
		{0, memlimit.Unknown, Limits{1e7, 1e7, -1, -1}},
		{100 << 20, 100 << 20, Limits{1e7, 10_000, 75 << 19, 50 << 20}},
		{256 << 20, 300 << 20, Limits{1e7, 163_840, 96 << 20, 64 << 20}},
		{1000 << 30, 1200 << 20, Limits{1e7, 1_638_400, 450 << 30, 1 << 30}},
	} {
		require.Equal(t, c.want, Limits{}.withDefaults(c.disk, c.memory))
		explicit := Limits{1, -1, 3, -1}
		require.Equal(t, explicit, explicit.withDefaults(c.disk, c.memory))
	}
}

func TestFreeSpaceExcludesTheNextSnapshot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t)
		n := c.open(Options{Addr: "a"})
		for i := range 20 {
			c.commit(wire.Submit{Job: wire.Job{ID: fmt.Sprintf("%0128d", i), Queue: strings.Repeat("q", 128)}})
		}
		require.True(t, n.save())
		c.until(func() bool { return n.usable(1<<20) <= 1<<20+n.store.Reserved()-n.store.Snapshot().Size })
	})
}
