package sizedpool

import (
	"testing"

	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

func TestCapacitiesMatchTheirSizes(t *testing.T) {
	for size := 8; size < 1<<20; size += 1 + size/50 {
		loose, tight := Get(size), Tight(size)
		require.Equal(t, 1<<Class(size), cap(loose.B))
		require.GreaterOrEqual(t, cap(tight.B), size)
		require.LessOrEqual(t, cap(tight.B), size+size/4)
		for _, b := range []*Buffer{loose, tight} {
			require.Empty(t, b.B)
			b.B = append(b.B, 'x')
			Put(b)
		}
	}
}
