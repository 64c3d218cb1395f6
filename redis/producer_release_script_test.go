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

// A resent check takes a lane of 0 for a loss, and a delayed batch would be appended on it.
func TestReleaseScriptMarksOnlyAWipedLaneThatWasToBeDeleted(t *testing.T) {
	t.Parallel()
	s := testserver.StartRedis(t, testserver.RedisOptions{})
	for name, c := range map[string]struct {
		rights, ttl, acked, state string
		marked                    bool
	}{
		"wiped":           {"+@all", "0", "2", lane.Wiped, true},
		"perhaps evicted": {"-info", "0", "2", "gone", false},
		"without a job":   {"+@all", "0", "0", lane.Wiped, false},
		"in doubt":        {"+@all", "600000", "2", lane.Wiped, false},
		"SET is denied":   {"-set", "0", "2", lane.Wiped, false},
	} {
		s.Text("FLUSHALL")
		s.Text("SET", "intact", "2 0")
		s.Text("ACL", "SETUSER", "app", "reset", "on", ">secret", "~*", "+@all", c.rights)
		client := connect(t, Options{Addr: s.Addr(), Username: "app", Password: "secret"})

		const keep, mark = 600_000, 1
		states, err := do(t, client, NewCmd("EVAL", lane.ReleaseScript, 3, "jobs", "missing", "intact", c.ttl, 0, c.acked, 2, keep, mark)).Text()
		require.NoError(t, err, name)
		require.Equal(t, c.state+" 2", states, name)
		require.Zero(t, s.Int("EXISTS", "intact"), name)
		if c.marked {
			require.Equal(t, "0", s.Text("GET", "missing"), name)
			require.Positive(t, s.Int("TTL", "missing"), name)
		} else {
			require.Zero(t, s.Int("EXISTS", "missing"), name)
		}
	}
}
