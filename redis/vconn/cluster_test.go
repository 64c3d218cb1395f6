package vconn

import (
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/cluster"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
)

func TestAClusterLooksLikeOneServer(t *testing.T) {
	t.Parallel()
	nodes, d := testserver.StartCluster(t, "--cluster-node-timeout", "60000"), &Dialer{FindCluster: true, ErrorReplies: true}
	t.Cleanup(func() { _ = d.Close() })
	a, b := dial(t, d, nodes.Addrs()[0]), dial(t, d, nodes.Addrs()[0])

	var sets, gets, ok, values []string
	for i := range 300 {
		sets, ok = append(sets, fmt.Sprintf("SET k%d %d", i, i)), append(ok, "+OK")
		gets, values = append(gets, fmt.Sprint("GET k", i)), append(values, bulk(fmt.Sprint(i)))
	}
	a.do(sets, ok...)
	a.do(gets, values...)
	a.do([]string{"DBSIZE", "EVAL return{KEYS[1]} 1 k1", "PING"}, ":300", "*1 $2 k1", "+PONG")
	a.send("EVALSHA 0000000000000000000000000000000000000000 1 k1")
	require.Contains(t, a.reply(), "-NOSCRIPT")
	keys, cursor := 0, "0"
	for {
		a.send("SCAN " + cursor)
		page := strings.Fields(a.reply())
		keys += (len(page) - 4) / 2 // skips two array headers, the cursor's length and the cursor
		cursor = page[2]
		if cursor == "0" {
			break
		}
	}
	require.Equal(t, 300, keys)

	a.do([]string{"MULTI", "INCR {x}n", "INCR {x}n", "EXEC"}, "+OK", "+QUEUED", "+QUEUED", "*2 :1 :2")
	for _, words := range []string{"MULTI", "INCR {y}n", "GET {y}n"} {
		a.do([]string{words}, map[bool]string{true: "+OK", false: "+QUEUED"}[words == "MULTI"])
	}
	b.do([]string{"GET {y}n"}, "$-1")
	a.do([]string{"EXEC"}, "*2 :1 $1 1")
	a.do([]string{"WATCH {y}n"}, "+OK")
	b.do([]string{"INCR {y}n"}, ":2")
	a.do([]string{"MULTI", "INCR {y}n", "EXEC"}, "+OK", "+QUEUED", "*-1")
	a.do([]string{"RPUSH q 1", "BLPOP q 0"}, ":1", "*2 $1 q $1 1")
	a.send("SUBSCRIBE c")
	require.Contains(t, a.reply(), "subscribe")
	b.do([]string{"PUBLISH c hi"}, ":0")
	require.Contains(t, a.reply(), "hi")

	b.send("MGET k1 k2")
	require.Contains(t, b.reply(), "-CROSSSLOT")
	b.do([]string{"MULTI", "SET k1 x", "SET k2 x", "EXEC"}, "+OK", "+QUEUED", "+QUEUED", "-CROSSSLOT Keys in request don't hash to the same slot")
	b.send("SELECT 1")
	require.Regexp(t, "^-ERR (SELECT is not allowed|DB index is out of range)", b.reply())
	b.send("CLIENT LIST")
	require.Contains(t, b.reply(), "cmd=subscribe")
	b.do([]string{"GET k1"}, "$1 1")
}

func TestSlotMigrationCausesNoClientErrors(t *testing.T) {
	t.Parallel()
	nodes, d := testserver.StartCluster(t, "--cluster-node-timeout", "60000"), &Dialer{FindCluster: true, ErrorReplies: true}
	t.Cleanup(func() { _ = d.Close() })
	var over atomic.Bool
	var all sync.WaitGroup
	for g := range 8 {
		c := dial(t, d, nodes.Addrs()[0])
		all.Go(func() {
			for n := 1; !over.Load(); n++ {
				key := fmt.Sprintf("{%d}", g)
				c.do([]string{
					"INCR " + key + "a", "MULTI", "INCR " + key + "b", "EXEC", "EVAL return(redis.call('INCR',KEYS[1])) 1 " + key + "c", "SET " + key + "d 1", "SET " + key + "d 2",
				}, fmt.Sprint(":", n), "+OK", "+QUEUED", fmt.Sprint("*1 :", n), fmt.Sprint(":", n), "+OK", "+OK")
				c.do([]string{"GET " + key + "d"}, "$1 2")
			}
		})
	}
	from, to := nodes.Master(0), nodes.Master(16383)
	for g := range 8 {
		if slot := int(cluster.Slot(fmt.Append(nil, g))); nodes.Master(slot) == from {
			for range 5 {
				nodes.MoveSlots(slot, slot, from, to)
				nodes.MoveSlots(slot, slot, to, from)
			}
		}
	}
	over.Store(true)
	all.Wait()
}

// A request this large runs on a dedicated connection, which follows redirects itself.
func TestScriptsOwnRedirectIsNotFollowed(t *testing.T) {
	t.Parallel()
	nodes, d := testserver.StartCluster(t, "--cluster-node-timeout", "60000"), &Dialer{FindCluster: true, ErrorReplies: true}
	t.Cleanup(func() { _ = d.Close() })
	c := dial(t, d, nodes.Addrs()[0])
	script := `redis.call('INCR',KEYS[1]);return(redis.error_reply('MOVED\0321\032` + nodes.Addrs()[0] + `'))` // \032 is a space, escaped because c.ask splits arguments at spaces
	require.Contains(t, c.ask("EVAL", script, "1", "runs", strings.Repeat("x", maxShared)), "-UNCERTAIN")
	c.do([]string{"GET runs"}, "$1 1")
}
