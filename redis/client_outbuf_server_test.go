package redis

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/testserver"
)

// The server closes a connection whose unread replies exceed its output buffer limit. Here each
// reply fits within the limit, but two do not.
func TestPipelinedRepliesOverTheOutputLimitAllSucceed(t *testing.T) {
	// Not parallel: under the race detector, its large buffers stall the other tests.
	s := start(t, testserver.RedisOptions{Args: []string{"--client-output-buffer-limit", "normal", "256kb", "0", "0"}})
	s.Text("SET", "big", strings.Repeat("x", 150_000))
	for _, protocol := range []int{2, 3} {
		c := connect(t, Options{Addr: s.Addr(), Protocol: protocol})
		cmds := make([]*Cmd, 64)
		for i := range cmds {
			cmds[i] = Get("big")
		}
		for i, err := range submitAll(t, c, cmds) {
			require.NoError(t, err, "%d", i)
			got, err := cmds[i].Bytes()
			require.NoError(t, err)
			require.Len(t, got, 150_000)
		}
		require.Less(t, c.Stats().Pool.Dials, uint64(16), "it learns how many the server bears")
	}
}
