package redis

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/testserver"
	"github.com/fdengine/fullduplex/redis/internal/lane"
)

func TestReleaseScriptLeavesALaneThatIsOnlyChecked(t *testing.T) {
	t.Parallel()
	s := testserver.StartRedis(t, testserver.RedisOptions{})
	s.Text("SET", "lane", "2 0")

	require.Equal(t, "2", s.Text("EVAL", lane.ReleaseScript, "2", "jobs", "lane", "600000", "2"))
	require.Equal(t, -1, s.Int("TTL", "lane"))
}
