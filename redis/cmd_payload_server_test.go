package redis

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/testserver"
)

// rewritten embeds a Cmd but overrides AppendRequest to send a different request.
type rewritten struct{ *Cmd }

func (rewritten) AppendRequest(dst []byte) ([]byte, error) {
	return Set("k", "rewritten").AppendRequest(dst)
}

func TestLargeStringArgumentsArriveIntact(t *testing.T) {
	t.Parallel()
	s := testserver.StartRedis(t, testserver.RedisOptions{})
	c, err := New(Options{Addr: s.Addr()})
	require.NoError(t, err)
	defer func() { _ = c.Close(); <-c.Done() }()
	for _, size := range []int{referenceFrom, 300 << 10} {
		values := []string{strings.Repeat("ab", size), "between", strings.Repeat("cd", size), "after"}
		push := newOpcode("RPUSH").begin(keepFrame).str("list")
		for _, v := range values {
			push.value(v)
		}
		require.NoError(t, c.Do(bg, &push.cmd))
		for _, want := range values {
			require.Equal(t, want, s.Text("LPOP", "list"))
		}
	}
	call := opSET.begin(keepFrame).str("k").value(strings.Repeat("v", referenceFrom))
	require.NoError(t, c.Do(bg, rewritten{&call.cmd}))
	require.Equal(t, "rewritten", s.Text("GET", "k"))
}

func TestALargeStringArgumentFollowsASK(t *testing.T) {
	t.Parallel()
	nodes, c := startCluster(t)
	finish := beginMove(nodes, "a")
	value := strings.Repeat("0123456789", 100)
	require.NoError(t, c.Set(bg, "a", value))
	finish()
	got, err := c.Get(bg, "a")
	require.NoError(t, err)
	require.Equal(t, value, got)
}
