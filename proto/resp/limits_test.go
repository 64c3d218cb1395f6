package resp

import (
	"fmt"
	"math"
	"testing"

	"github.com/stretchr/testify/require"
)

// A raised limit accepts what the default does, also where an int has 32 bits.
func TestRaisedLimitAcceptsDefaultBulk(t *testing.T) {
	for _, limit := range []int{0, -1, DefaultBulk, math.MaxInt} {
		header := fmt.Appendf(nil, "$%d\r\n", DefaultBulk)
		_, need, _, err := NewScanner(Limits{Bulk: limit}).Next(header)
		require.NoError(t, err)
		require.Equal(t, len(header)+DefaultBulk+2, need)
		_, err = (&Reader{buf: header}).Bytes()
		require.ErrorContains(t, err, "incomplete value")
	}
}
