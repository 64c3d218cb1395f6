package submit

import (
	"math/rand/v2"
	"testing"
	"unsafe"

	"github.com/stretchr/testify/require"
)

func TestStoredIDsTakeAtMost24BytesEach(t *testing.T) {
	const n = 500_000
	var s storedIDs
	random := rand.New(rand.NewPCG(1, 2))
	for range n {
		s.differs(idDigest{random.Uint64(), 1}, false)
	}

	size := unsafe.Sizeof(*s.buckets)
	for _, bucket := range s.buckets {
		size += uintptr(cap(bucket)) * unsafe.Sizeof(idDigest{})
	}
	require.LessOrEqual(t, int(size), 24*n)
}

func TestAnIDThatIsStoredAgainReplacesItsData(t *testing.T) {
	var s storedIDs
	require.False(t, s.differs(idDigest{7, 1}, false))
	require.True(t, s.differs(idDigest{7, 2}, true))
	require.False(t, s.differs(idDigest{7, 2}, false))
	require.False(t, s.differs(idDigest{7, 2}, true))
	require.True(t, s.differs(idDigest{7, 1}, true))
}
