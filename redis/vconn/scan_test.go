package vconn

import (
	"cmp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/cluster"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
	"github.com/fdengine/fullduplex/redis"
)

// scanPage sends one page of a scan, and returns the next cursor or the error reply.
func scanPage(c *client, command, cursor string) string {
	reply := c.ask(command + " " + cursor)
	if strings.HasPrefix(reply, "-") {
		return reply
	}
	return strings.Fields(reply)[2]
}

func TestScanFailsOnAnotherServerProcess(t *testing.T) {
	t.Parallel()
	for name, args := range map[string][]string{
		"shared":    nil,
		"no INFO":   {"--user", "app", "on", ">pw", "~*", "&*", "+@all", "-info"},
		"dedicated": {"--client-output-buffer-limit", "normal", "100mb", "0", "0"},
	} {
		t.Run(name, func(t *testing.T) {
			s, d := server(t, testserver.RedisOptions{Args: args})
			if name == "no INFO" {
				d.Options.Username, d.Options.Password = "app", "pw"
			}
			fill := func() {
				s.Text("EVAL", "for i = 1, 2000 do redis.call('SET', i, 1) redis.call('HSET', 'h', i, 1) end return 'OK'", "0")
			}
			fill()
			own := dial(t, d, s.Addr())
			first, other := dial(t, d, s.Addr()), dial(t, d, s.Addr())
			commands := []string{"SCAN", "HSCAN h"}
			var owned, pooled []string
			for _, command := range commands {
				owned = append(owned, scanPage(own, command, "0"))
				pooled = append(pooled, scanPage(first, command, scanPage(other, command, owned[len(owned)-1])))
			}

			through, err := redis.New(redis.Options{Addr: s.Addr(), Protocol: 2, DialFunc: d.DialContext})
			require.NoError(t, err)
			defer through.Close()

			s.Kill9()
			awaitDisconnected(t, d)
			s.Restart()
			fill()
			// A client that is given its own old cursor by chance is rightly refused, so the new scans have new ones.
			fresh := []*client{dial(t, d, s.Addr()), dial(t, d, s.Addr())}
			for i, command := range commands {
				// A new scan works, and excuses no old cursor that it happens to pass.
				pages := 0
				for cursor := ""; cursor != "0"; pages++ {
					cursor = scanPage(fresh[pages%2], command, cmp.Or(cursor, "0"))
					require.NotContains(t, cursor, "-")
					require.Less(t, pages, 5000)
				}
				require.Greater(t, pages, 10)

				require.Contains(t, scanPage(own, command, owned[i]), "scan interrupted")
				require.Contains(t, scanPage(other, command, pooled[i]), "scan interrupted")

				stale := command + " " + pooled[i]
				fields := strings.Fields(stale)
				cmd := redis.Build(fields[0])
				for _, arg := range fields[1:] {
					cmd = cmd.Arg(arg)
				}
				require.ErrorIs(t, through.Do(t.Context(), cmd), redis.ErrScanInterrupted)

				other.send("INCR n", stale, "MULTI", stale, "PING", "EXEC")
				var replies []string
				for range 6 {
					replies = append(replies, other.reply())
				}
				require.Regexp(t, `^:\d -ERR scan interrupted.* \+OK \+QUEUED \+QUEUED \*2 -ERR scan interrupted.* \+PONG$`, strings.Join(replies, " "))
			}
		})
	}
}

func TestKeyScanFailsAfterAClusterFailover(t *testing.T) {
	t.Parallel()
	nodes, d := testserver.StartCluster(t, "--cluster-node-timeout", "60000"), &Dialer{FindCluster: true, ErrorReplies: true}
	t.Cleanup(func() { _ = d.Close() })
	slot := int(cluster.Slot([]byte("h")))
	master := nodes.Master(slot)
	master.Text("EVAL", "for i = 1, 2000 do redis.call('HSET', KEYS[1], i, 1) end return 'OK'", "1", "h")
	c := dial(t, d, nodes.Addrs()[0])
	twoPages := func() string {
		next := scanPage(c, "HSCAN h", scanPage(c, "HSCAN h", "0"))
		require.Regexp(t, `^[1-9]\d*$`, next)
		return next
	}
	next := twoPages()

	nodes.Replica(master).Text("CLUSTER", "FAILOVER")
	eventually(t, "the demotion", func() bool { return strings.Contains(master.Text("INFO", "replication"), "role:slave") })
	require.Contains(t, scanPage(c, "HSCAN h", next), "scan interrupted")
	twoPages()
}
