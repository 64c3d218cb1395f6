package redis

import (
	"context"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/carry"
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
	"github.com/fdengine/fullduplex/redis/internal/command"
)

// serverCommand is a command, or a subcommand, as COMMAND describes it.
type serverCommand struct {
	words string // the full name, such as "GET" or "CONFIG SET"
	arity int    // number of words, including the name; -n means at least n
	flags []string
	subs  bool
}

// serverCommands returns the commands and subcommands that a real server lists in its reply to
// COMMAND.
func serverCommands(t *testing.T, c *Client) (out []serverCommand) {
	all, err := do(t, c, NewCmd("COMMAND")).Slice()
	require.NoError(t, err)
	var walk func(v any, sub bool)
	walk = func(v any, sub bool) {
		row := v.([]any)
		sc := serverCommand{words: strings.ToUpper(strings.ReplaceAll(row[0].(string), "|", " ")), arity: int(row[1].(int64))}
		for _, f := range row[2].([]any) {
			sc.flags = append(sc.flags, f.(string))
		}
		var subs []any
		if len(row) > 9 { // Redis 7.0 and later list the subcommands
			subs = row[9].([]any)
		}
		sc.subs = len(subs) > 0 || len(row) <= 9 && command.Entries[sc.words] != nil && command.Entries[sc.words].Container
		// Only Redis 6 has STRALGO, so the built-in table omits it and the client looks it up at
		// run time.
		if sc.words == "STRALGO" {
			return
		}
		out = append(out, sc)
		for _, s := range subs {
			walk(s, true)
		}
	}
	for _, v := range all {
		walk(v, false)
	}
	require.Greater(t, len(out), 200)
	return out
}

// overwrites lists the commands that the server flags as writes but the table classifies as Replay.
// They replace a whole value, so repeating them is safe.
var overwrites = []string{"SET", "SETEX", "PSETEX", "MSET", "HMSET"}

func TestClassTableMatchesTheServersCommandList(t *testing.T) {
	t.Parallel()
	s := start(t, testserver.RedisOptions{})
	c := connect(t, Options{Addr: s.Addr()})
	for _, sc := range serverCommands(t, c) {
		word := strings.ReplaceAll(sc.words, " ", "|")
		_, listed := command.Entries[word]
		require.True(t, listed, "%s is not in the table", word)
		cmd := split(sc.words)
		refused := cmd.check() != nil
		has := func(flag string) bool { return slices.Contains(sc.flags, flag) }
		if has("blocking") {
			if sc.words == "XREAD" || sc.words == "XREADGROUP" {
				refused = split(sc.words+" BLOCK 0 STREAMS s 0").check() != nil
			}
			require.True(t, refused, "%s blocks", sc.words)
			require.NotEqual(t, command.NoHold, command.Entries[word].Hold, "nobody knows for how long %s blocks", sc.words)
		}
		if has("pubsub") && has("noscript") {
			require.True(t, refused, "%s changes what the connection delivers", sc.words)
		}
		switch {
		case has("write"):
			if cmd.Class() == carry.Replay {
				require.Contains(t, overwrites, sc.words, "a write is called a read")
			}
		case has("readonly") && !refused && !sc.subs:
			require.Equal(t, carry.Replay, cmd.Class(), "%s is a read", sc.words)
		}
	}
}

// A command that gets fewer or more replies than the client expects would misalign every later
// reply.
func TestEveryShareableCommandGetsExactlyOneReply(t *testing.T) {
	t.Parallel()
	skipOnCluster(t, "it would take the cluster apart")
	s := start(t, testserver.RedisOptions{})
	c := connect(t, Options{Addr: s.Addr(), Engine: fdengine.Options{ReadTimeout: time.Minute}}) // PFSELFTEST takes seconds
	// These would make the server a replica, stop or stall it, or close the connection.
	not := []string{"REPLICAOF", "SLAVEOF", "DEBUG", "CLIENT KILL", "CLIENT PAUSE", "MIGRATE", "CLUSTER FAILOVER", "ACL SETUSER", "ACL DELUSER", "MODULE LOAD"}
	for _, sc := range serverCommands(t, c) {
		if split(sc.words).check() != nil || slices.Contains(not, sc.words) || slices.Contains([]string{"XREAD", "XREADGROUP"}, sc.words) {
			continue
		}
		arity := max(sc.arity, -sc.arity)
		for extra := range 3 {
			cmd := split(sc.words)
			for i := cmd.args.Count(); i < arity+extra; i++ {
				cmd.Arg("1")
			}
			token := fmt.Sprintf("%s/%d", sc.words, extra)
			probe := Echo(token)
			errs := submitAll(t, c, []*Cmd{cmd, probe})
			require.True(t, errs[0] == nil || codeOf(errs[0]) != "" || strings.HasPrefix(errs[0].Error(), "redis: "), "%s: %v", token, errs[0])
			require.NoError(t, errs[1], token)
			got, err := probe.Text()
			require.NoError(t, err)
			require.Equal(t, token, got)
		}
	}
	require.EqualValues(t, 1, c.Stats().Pool.Dials, "all on one connection")
	// The child of a BGSAVE outlives a killed server, and would write into the directory during its removal.
	saving := regexp.MustCompile(`(_in_progress|_scheduled):1`)
	require.Eventually(t, func() bool { return !saving.MatchString(s.Text("INFO", "persistence")) }, time.Minute, 10*time.Millisecond)
	require.NoError(t, c.Ping(context.Background()))
}
