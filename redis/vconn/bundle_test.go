package vconn

import (
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/scripted"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
	"github.com/fdengine/fullduplex/redis"
)

// Replies that each fit the server's output limit must not exceed it together. If the limit is
// unknown, the steps shrink after a failure.
func TestPipelineUnderAnOutputLimit(t *testing.T) {
	// Not parallel: under the race detector, its large buffers stall the other tests.
	const units = 2 * maxGroup
	for name, unit := range map[string][]string{
		"server":  {"MULTI", "GET big", "RPUSH q a", "EXEC"},
		"cluster": {"EVAL return(redis.call('GET',KEYS[1])) 1 big"},
	} {
		for right, mayFail := range map[string]int{"+config": 0, "-config": maxGroup} {
			t.Run(name+right, func(t *testing.T) {
				s, d := server(t, testserver.RedisOptions{Cluster: name == "cluster"})
				d.Options = redis.Options{Addr: s.Addr()}
				d.FindCluster = true
				d.ErrorReplies = true
				s.Text("CONFIG", "SET", "client-output-buffer-limit", "normal 2mb 0 0")
				s.Int("SETRANGE", "big", "100000", "x")
				s.Text("ACL", "SETUSER", "default", right)

				c := dial(t, d, s.Addr())
				c.send(slices.Concat([]string{"LLEN q"}, slices.Repeat(unit, units))...)
				c.reply()
				for i := range units {
					for range unit {
						failed := strings.HasPrefix(c.reply(), "-")
						require.False(t, failed && i >= mayFail, "unit %d failed", i)
					}
				}
			})
		}
	}
}

// A write from before a blocking command does not show that the server still accepts writes.
func TestRefusalThatBeginsDuringAPopIsWaitedOut(t *testing.T) {
	t.Parallel()
	s, d := server(t, testserver.RedisOptions{})
	c := dial(t, d, s.Addr())
	c.send("INCR n", "EVAL return(7) 0", "BLPOP q 0", "INCR n", "MULTI", "INCR n", "EXEC", "PUBLISH news a")
	awaitBlocked(t, s, 1)

	dialDirect(t, s).send("MULTI", "RPUSH q a", "CONFIG SET min-replicas-to-write 1", "EXEC")
	awaitErrorReply(t, s, "NOREPLICAS")
	s.Text("CONFIG", "SET", "min-replicas-to-write", "0")

	c.do(nil, ":1", ":7", "*2 $1 q $1 a", ":2", "+OK", "+QUEUED", "*1 :3", ":0")
}

// Nor does a write that the server rejects for another reason.
func TestRefusalBehindAnInvalidWriteIsWaitedOut(t *testing.T) {
	t.Parallel()
	s, d := server(t, testserver.RedisOptions{})
	s.Text("CONFIG", "SET", "min-replicas-to-write", "1")
	c := dial(t, d, s.Addr())
	c.send("RPUSH q", "EVAL return(7) 0", "INCR n", "EVAL return(redis.call('INCR','n')) 0")
	awaitErrorReply(t, s, "NOREPLICAS")
	s.Text("CONFIG", "SET", "min-replicas-to-write", "0")

	require.Contains(t, c.reply(), "wrong number of arguments")
	c.do(nil, ":7", ":1", ":2")
}

func TestShortRepliesShareUnderAnOutputLimit(t *testing.T) {
	t.Parallel()
	s := testserver.StartRedis(t, testserver.RedisOptions{})
	s.Text("CONFIG", "SET", "client-output-buffer-limit", "normal 2mb 0 0")
	for command, dedicated := range map[string]int{
		"LPUSHX q a": 0, "RPUSHX q a": 0, "HSETNX h f v": 0, "SET k v NX EX 9": 0, "SET get get NX": 0,
		"SET k v GET": 1, "SET k v EX 9 get": 1, "SET k v GET\x00x": 1,
	} {
		d := new(Dialer)
		dial(t, d, s.Addr()).ask(command)
		spare := d.Usage().Spare
		require.NoError(t, d.Close())
		require.Equal(t, dedicated, spare, command)
	}
}

func TestComparingKeysDoesNotAllocate(t *testing.T) {
	r := parse(request("EVALSHA abc 3 {q}a {q}b {q}c job"))
	require.Zero(t, testing.AllocsPerRun(10, func() { sameKeys(r, r) }))
}

// A proxy's client has a socket to buffer its flood.
func TestProxiedClientQueuesOneChunk(t *testing.T) {
	const delay = stallAfter / 2
	d := &Dialer{Options: redis.Options{Addr: "server"}}
	bubble(t, first("slow", scripted.Delay(delay)), d, func(t *testing.T, _ *scripted.Server, plain *client) {
		c := &client{t: t, conn: d.DialFor(Peer{}), scan: plain.scan}
		c.ask("GET k")
		c.send("GET slow")
		c.send("SET k " + strings.Repeat("v", maxReusedBuffer))

		require.Equal(t, delay, c.timeWrite(request("GET k")))
		c.do(nil, bulk("slow"), bulk("k"), bulk("k"))
	})
}
