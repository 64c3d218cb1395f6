package vconn

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/relay"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
	"github.com/fdengine/fullduplex/redis"
)

// newerServer is a relay that emulates commands of Redis 8.10 with older commands, and gives no
// description of them. Its HIMPORT supports one field per fieldset. imports counts the writes that
// carried a HIMPORT SET.
type newerServer struct {
	addr    string
	imports atomic.Int64
}

func playNewerServer(t *testing.T, s *testserver.Redis) *newerServer {
	n := new(newerServer)
	n.addr = relay.Start(t, s.Addr(), relay.Options{OnLink: func(l *relay.Link) {
		fieldsets := map[string]string{}
		var pending []byte
		l.SetFilter(relay.Requests, func(_ context.Context, data []byte) (out []byte) {
			if strings.Contains(string(data), "HIMPORT\r\n$3\r\nSET") {
				n.imports.Add(1)
			}
			pending = append(pending, data...)
			for len(pending) > 0 {
				r, size, err := redis.ParseRequest(pending)
				if err != nil || size > len(pending) {
					break
				}
				out, pending = appendRequest(out, olderForm(words(&r), fieldsets)...), pending[size:]
			}
			return out
		})
	}}).Addr()
	return n
}

func olderForm(args []string, fieldsets map[string]string) []string {
	switch name := strings.ToUpper(args[0]); {
	case name == "HIMPORT" && args[1] == "PREPARE":
		fieldsets[args[2]] = args[3]
		return []string{"PING"}
	case name == "HIMPORT" && fieldsets[args[3]] == "":
		return []string{"EVAL", "return redis.error_reply('ERR no such fieldset')", "0"}
	case name == "HIMPORT":
		return []string{"HSET", args[2], fieldsets[args[3]], args[4]}
	case name == "TS.READ" && len(args) == 3:
		return []string{"LLEN", args[1]}
	case slices.Contains([]string{"TS.READ", "BLMOVEM", "BZMOVE"}, name):
		return []string{"BLPOP", args[1], "0"}
	}
	return args
}

func TestEachClientKeepsItsFieldsets(t *testing.T) {
	t.Parallel()
	s, d := server(t, testserver.RedisOptions{})
	addr := playNewerServer(t, s).addr
	a, b := dial(t, d, addr), dial(t, d, addr)
	a.do([]string{"PING", "HIMPORT PREPARE users name"}, "+PONG", "+PONG")
	b.do([]string{"MULTI", "himport PREPARE users email", "EXEC"}, "+OK", "+QUEUED", "*1 +PONG")
	a.do([]string{"HIMPORT SET a users Ann"}, ":1")
	b.do([]string{"HIMPORT SET b users bob@example.com"}, ":1")
	require.Equal(t, "Ann", s.Text("HGET", "a", "name"))
	require.Equal(t, "bob@example.com", s.Text("HGET", "b", "email"))

	a.do([]string{"RESET"}, "+RESET")
	for _, c := range []*client{a, dial(t, d, addr)} {
		require.Contains(t, c.ask("HIMPORT SET c users Cy"), "no such fieldset")
	}
}

func TestImportsStayPipelined(t *testing.T) {
	t.Parallel()
	s, d := server(t, testserver.RedisOptions{})
	newer := playNewerServer(t, s)
	commands, replies := []string{"HIMPORT PREPARE users name"}, []string{"+PONG"}
	for i := range 1000 {
		commands, replies = append(commands, fmt.Sprintf("HIMPORT SET k%d users v", i)), append(replies, ":1")
	}
	dial(t, d, newer.addr).do(commands, replies...)
	require.Less(t, newer.imports.Load(), int64(100))
}

// WAIT cannot confirm a write from before a reconnect, so its failure here proves that HIMPORT was
// counted as a write.
func TestImportCountsAsAWriteForWait(t *testing.T) {
	t.Parallel()
	s, d := server(t, testserver.RedisOptions{})
	c := dial(t, d, playNewerServer(t, s).addr)
	c.do([]string{"HIMPORT PREPARE users name", "HIMPORT SET k users v", "WATCH a"}, "+PONG", ":1", "+OK")
	cutShared(t, s, d) // spares the client's connection, because of its WATCH
	c.do([]string{"HIMPORT SET k users v"}, ":0")
	c.send("WAIT 0 0")
	reply, err := c.read()
	require.True(t, err != nil || strings.HasPrefix(reply, "-"), "WAIT returned %q", reply)
}

func TestFieldsetsAreRefusedInFrontOfACluster(t *testing.T) {
	t.Parallel()
	s, d := testserver.StartRedis(t, testserver.RedisOptions{Cluster: true}), &Dialer{FindCluster: true}
	t.Cleanup(func() { _ = d.Close() })
	c := dial(t, d, s.Addr())
	c.do([]string{"SET k v", "himport PREPARE users name", "GET k"}, "+OK", "-ERR HIMPORT is not supported in front of a cluster", "$1 v")
	c.do([]string{"MULTI", "HIMPORT PREPARE users name"}, "+OK", "-ERR HIMPORT cannot be in a transaction on a shared connection")
}

func TestUndescribedBlockingCommandsStallNobody(t *testing.T) {
	t.Parallel()
	s, d := server(t, testserver.RedisOptions{})
	addr := playNewerServer(t, s).addr
	reader, writer := dial(t, d, addr), dial(t, d, addr)
	reader.do([]string{"TS.READ block 0"}, ":0")
	require.Equal(t, 1, connections(s), "without its option, the command shares the connection")
	for _, command := range []string{"ts.read q $ MAX_COUNT 5 block 0 1", "BLMOVEM q r LEFT LEFT 0", "BZMOVE q r MIN 0"} {
		reader.send("PING", command)
		require.Equal(t, "+PONG", reader.reply())
		awaitBlocked(t, s, 1)
		writer.do([]string{"RPUSH q x"}, ":1")
		require.Equal(t, "*2 $1 q $1 x", reader.reply())
	}
}
