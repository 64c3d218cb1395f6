package redis

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/pool"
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

// The engine sends what Encode returns without any further check.
func TestOnlyAnOrdinaryCommandTakesTheFastPath(t *testing.T) {
	encodes := func(cmd *Cmd) bool {
		cmd.lookUp()
		request, _, _ := (*cmdEncoder)(cmd).Encode(nil, 100, false)
		return request != nil
	}
	require.True(t, encodes(Get("k")))
	require.False(t, encodes(Get(strings.Repeat("k", 101))), "too large")
	require.False(t, encodes(new(Cmd)), "empty")
	require.False(t, encodes(NewCmd("SET", "k", struct{}{})), "invalid")
	require.False(t, encodes(onlyOn(new(pool.Conn), Get("k"))), "bound to a connection")
}
