package scriptcache

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

func TestLRUEvictionAtCountAndByteLimits(t *testing.T) {
	for size, fit := range map[int]int{10: MaxScripts, MaxSource: MaxBytes / MaxSource} {
		var c Cache
		add := func(i int) string { return c.Add(fmt.Appendf(make([]byte, size-5), "%5d", i)) }
		used, unused := add(0), add(1)
		for i := range fit {
			add(i + 2)
			require.NotNil(t, c.Use(used))
		}
		require.Nil(t, c.Use(unused))
		require.Len(t, c.All(), fit)
		require.Nil(t, c.Use(c.Add(make([]byte, MaxSource+1))))
	}
}
