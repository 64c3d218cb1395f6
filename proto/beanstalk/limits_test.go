package beanstalk

import (
	"fmt"
	"math"
	"testing"

	"github.com/stretchr/testify/require"
)

// A raised limit accepts what the default does, also where an int has 32 bits.
func TestRaisedLimitAcceptsDefaultBody(t *testing.T) {
	for _, limit := range []int{0, -1, DefaultBody, math.MaxInt} {
		header := fmt.Appendf(nil, "OK %d\r\n", DefaultBody)
		_, need, _, err := NewScanner(Limits{Body: limit}).Next(header)
		require.NoError(t, err)
		require.Equal(t, len(header)+DefaultBody+2, need)
	}
}
