package submit

import (
	"math/rand/v2"
	"testing"
	"unsafe"

	"github.com/stretchr/testify/require"
)

// The garbage collector lets the heap grow to twice the live data.
func TestStoredIDsTakeAtMost24BytesEach(t *testing.T) {
	const n = 1_000_000
	var s storedIDs
	random := rand.New(rand.NewPCG(1, 2))
	for range n {
		s.differs(idDigest{random.Uint64(), 1}, false)
	}

	size := unsafe.Sizeof(*s.buckets)
	for _, bucket := range s.buckets {
		size += uintptr(cap(bucket)) * unsafe.Sizeof(bucket[0])
	}
	require.LessOrEqual(t, 2*int(size), 24*n)
}

func TestAnIDThatIsStoredAgainReplacesItsData(t *testing.T) {
	var s storedIDs
	require.False(t, s.differs(idDigest{7, 1}, false))
	require.True(t, s.differs(idDigest{7, 2}, true))
	require.False(t, s.differs(idDigest{7, 2}, false))
	require.False(t, s.differs(idDigest{7, 2}, true))
	require.True(t, s.differs(idDigest{7, 1}, true))
}
