package redis

import (
	"testing"

	"github.com/stretchr/testify/require"
)

// A renamed command has the same description as the built-in command, but must not take the
// built-in command's fast path.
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
