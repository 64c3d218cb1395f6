package redis

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
)

// renamed holds server arguments that rename some commands, so that the client's command table does
// not know them.
var renamed = []string{
	"--rename-command", "ZUNION", "X.UNION", "--rename-command", "BLPOP", "X.POP", "--rename-command", "DBSIZE", "X.SIZE",
}

func TestUnknownCommandsAreLookedUp(t *testing.T) {
	t.Parallel()
	s := start(t, testserver.RedisOptions{Args: renamed})
	union := func() *Cmd { return split("x.union 2 a {a}2") }
	for way, send := range map[string]func(*Client, *Cmd) error{
		"Do":       func(c *Client, cmd *Cmd) error { return c.Do(bg, cmd) },
		"DoBatch":  func(c *Client, cmd *Cmd) error { return c.DoBatch(bg, []*Cmd{cmd}, nil) },
		"Tx":       func(c *Client, cmd *Cmd) error { return c.Do(bg, NewTx(Get("a"), cmd)) },
		"Blocking": func(c *Client, cmd *Cmd) error { return c.Blocking(bg, cmd) },
	} {
		cmd := union()
		require.NoError(t, send(connect(t, Options{Addr: s.Addr()}), cmd), way)
		require.Equal(t, fdengine.Replay, cmd.Class(), way)
		require.Equal(t, []string{"a", "{a}2"}, keyStrings(cmd.Keys()), way)
	}

	c := connect(t, Options{Addr: s.Addr(), Protocol: 2})
	require.NoError(t, c.Ping(bg))
	s.Stop()
	first := newOutcome()
	require.NoError(t, c.TrySubmit(union().AllowReplay(), first), "it does not wait for the lookup")
	s.Cont()
	<-first.done
	require.NoError(t, first.err)
	require.Eventually(t, func() bool {
		cmd, out := union(), newOutcome()
		if c.TrySubmit(cmd, out) != nil {
			return false
		}
		<-out.done
		return cmd.Class() == fdengine.Replay
	}, time.Minute, time.Millisecond)
	require.ErrorIs(t, c.Do(bg, split("X.POP l 0")), ErrNotShared)
	require.NoError(t, c.Blocking(bg, split("X.POP l 0.01")))

	s.Text("CONFIG", "RESETSTAT")
	do(t, c, union())
	require.NotContains(t, s.Text("INFO", "commandstats"), "cmdstat_command", "the description is cached")
	require.ErrorContains(t, c.Do(bg, Build("NO.SUCH")), "unknown command")

	s.Text("ACL", "SETUSER", "few", "on", ">pw", "~*", "+@all", "-command")
	denied := do(t, connect(t, Options{Addr: s.Addr(), Username: "few", Password: "pw"}), union())
	require.Equal(t, fdengine.NoRetry, denied.Class())

	s.Stop()
	defer s.Cont()
	err := c.Do(bg, Build("X.OTHER").WithTimeout(20*time.Millisecond))
	require.ErrorIs(t, err, fdengine.ErrTimeout)
	require.ErrorIs(t, err, fdengine.ErrNotSent)
}

func TestUnknownCommandsAreRoutedByTheirDescription(t *testing.T) {
	t.Parallel()
	nodes, c := startCluster(t, append([]string{"--cluster-node-timeout", "5000", "--cluster-replica-no-failover", "yes"}, renamed...)...)
	require.NoError(t, c.Ping(bg))
	for i := range 30 {
		require.NoError(t, submitAll(t, c, []*Cmd{NewCmd("X.UNION", 1, fmt.Sprint("z", i))})[0])
		do(t, c, Set(fmt.Sprint("k", i), i))
	}
	for _, n := range nodes.Nodes {
		require.NotContains(t, n.Text("INFO", "errorstats"), "MOVED")
		n.Text("ACL", "SETUSER", "few", "on", ">pw", "~*", "+@all", "-command")
	}
	n, err := Ask(bg, c, Build("X.SIZE"), (*Cmd).Int64)
	require.NoError(t, err)
	require.EqualValues(t, 30, n)

	few, err := NewCluster(Options{Addrs: nodes.Addrs()[:1], Username: "few", Password: "pw"})
	require.NoError(t, err)
	defer func() { _ = few.Close(); <-few.Done() }()
	for i := range 30 { // this user may not run COMMAND, so the client guesses nodes and follows redirects
		key := fmt.Sprint("z", i)
		do(t, few, NewCmd("X.UNION", 1, key))
		require.NoError(t, few.Do(bg, NewTx(NewCmd("X.UNION", 1, key), Get(key))))
	}
}
