package retry

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/fdengine"
)

func TestLongestBackoffEndsAtLimit(t *testing.T) {
	policy := NewPolicy(fdengine.Options{BackoffMax: Forever})
	call, limit := policy.Begin(fdengine.Spec{}), time.Now().Add(time.Minute)
	require.Equal(t, limit, call.PauseEnd(Decision{Doublings: 64, Until: limit}))
}
