package cluster_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/cluster"
)

// Moved is optional. A failover that a background poll has found reaches Find without it, as in Masters.
func TestSentinelWithoutMovedFollowsAFailover(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var sentinels fakeSentinels
		s := cluster.NewSentinel(cluster.SentinelOptions{Sentinels: []string{"s1:1"}, Ask: sentinels.Ask})
		defer s.Close()
		sentinels.setReplies("a 1")
		_, err := s.Find(t.Context(), false)
		require.NoError(t, err)

		sentinels.setReplies("b 2")
		s.Refresh()
		time.Sleep(time.Minute)
		found, err := s.Find(t.Context(), false)
		require.NoError(t, err)
		require.Equal(t, "b:1", found)
	})
}
