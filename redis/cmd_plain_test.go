package redis

import (
	"testing"

	"github.com/stretchr/testify/require"
)

// A renamed command gets a copy of the built-in command's table entry. It must still not take the
// fast path, which skips the wrapper that lets it follow a redirect.
func TestReusedRenamedCommandFollowsARedirect(t *testing.T) {
	t.Parallel()
	nodes, c := startCluster(t, "--rename-command", "INCR", "X.INCR")
	cmd := NewCmd("X.INCR", "{k}n")
	require.NoError(t, c.Do(bg, cmd))
	require.NoError(t, c.Do(bg, Del("{k}n")))
	defer beginMove(nodes, "k")()
	n, err := Ask(bg, c, cmd, (*Cmd).Int64)
	require.NoError(t, err)
	require.EqualValues(t, 1, n)
}
