package vconn

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/cluster"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
)

func TestRedirectsAreHiddenInEveryConnectionState(t *testing.T) {
	t.Parallel()
	nodes, d := testserver.StartCluster(t, "--cluster-node-timeout", "60000"), &Dialer{FindCluster: true, ErrorReplies: true}
	t.Cleanup(func() { _ = d.Close() })
	slot := int(cluster.Slot([]byte("b"))) // a, b and c are on different masters
	owner, other := nodes.Master(slot), nodes.Master(16383)
	move := func() {
		nodes.MoveSlots(slot, slot, owner, other)
		owner, other = other, owner
	}
	run := func(name string, f func(t *testing.T, c *client)) {
		t.Run(name, func(t *testing.T) { f(t, dial(t, d, nodes.Addrs()[0])) })
	}
	for _, setUp := range []string{"SUBSCRIBE x,UNSUBSCRIBE", "HELLO 3,SUBSCRIBE x", "WATCH a", "BLPOP {a}q 0.01", "READONLY", "CLIENT NO-EVICT on", "CLIENT TRACKING on"} {
		run(setUp, func(t *testing.T, c *client) {
			for command := range strings.SplitSeq(setUp, ",") {
				c.ask(command)
			}
			for _, key := range []string{"{a}l", "{b}l", "{c}l"} {
				c.do([]string{"RPUSH " + key + " 1", "BLPOP " + key + " 0"}, ":1", "*2 $4 "+key+" $1 1")
			}
		})
	}
	run("a script on every master", func(t *testing.T, c *client) {
		call := "EVALSHA " + digest("return(7)") + " 1 "
		c.do([]string{"EVAL return(7) 1 a", call + "b", "MULTI", call + "c", "EXEC"}, ":7", ":7", "+OK", "+QUEUED", "*1 :7")
	})
	run("WAIT", func(t *testing.T, c *client) {
		c.do([]string{"SET a 1", "SET b 1", "WAIT 1 0"}, "+OK", "+OK", ":1")
		replica := nodes.Replica(owner)
		replica.Stop()
		defer replica.Cont()
		c.do([]string{"SET b 2", "SET a 2", "WAIT 1 20"}, "+OK", "+OK", ":0")
	})
	run("a blocked command moves", func(t *testing.T, c *client) {
		id := c.ask("CLIENT ID")[1:]
		c.send("BRPOP {b}q 0", "BRPOP {b}q 0")
		awaitBlocked(t, owner, 1)
		move()
		owner.Text("LPUSH", "{b}q", "job")
		require.Equal(t, "*2 $4 {b}q $3 job", c.reply())
		awaitBlocked(t, owner, 1)
		dial(t, d, nodes.Addrs()[0]).do([]string{"CLIENT UNBLOCK " + id}, ":1")
		require.Equal(t, "*-1", c.reply())
	})
	run("a watched key moves", func(t *testing.T, c *client) {
		c.do([]string{"WATCH {b}n"}, "+OK")
		move()
		tx := []string{"MULTI", "INCR {b}n", "EXEC", "WATCH {b}n"}
		c.do(tx, "+OK", "+QUEUED", "*-1", "+OK")
		c.do(tx, "+OK", "+QUEUED", "*1 :1", "+OK")
		require.Contains(t, c.ask("WATCH a"), "-CROSSSLOT")
		c.do(tx, "+OK", "+QUEUED", "*-1", "+OK")
	})
	run("a shard channel moves", func(t *testing.T, c *client) {
		owner.Need(t, "SSUBSCRIBE")
		require.Contains(t, c.ask("SSUBSCRIBE b"), "ssubscribe")
		require.Regexp(t, "^-CROSSSLOT .* use a second connection", c.ask("SSUBSCRIBE c"))
		move()
		c.requireClosed()
	})
	run("a refused DEL does not erase a later SET", func(t *testing.T, c *client) {
		testserver.NeedVersion(t, 7, 0) // older servers reply ASK instead of TRYAGAIN
		slot := int(cluster.Slot([]byte("c")))
		from, to := nodes.Master(slot), nodes.Master(16383)
		from.Text("SET", "{c}cart", "old")
		to.Text("CLUSTER", "SETSLOT", fmt.Sprint(slot), "IMPORTING", from.Text("CLUSTER", "MYID"))
		from.Text("CLUSTER", "SETSLOT", fmt.Sprint(slot), "MIGRATING", to.Text("CLUSTER", "MYID"))
		c.send("DEL {c}cart {c}coupon", "SET {c}cart new")
		for end := time.Now().Add(time.Minute); !strings.Contains(from.Text("INFO", "errorstats"), "TRYAGAIN"); time.Sleep(time.Millisecond) {
			require.True(t, time.Now().Before(end), "the DEL was not refused")
		}
		require.Equal(t, "old", from.Text("GET", "{c}cart"))
		nodes.MoveSlots(slot, slot, from, to)
		require.Equal(t, []string{":1", "+OK"}, []string{c.reply(), c.reply()})
		require.Equal(t, "new", to.Text("GET", "{c}cart"))
	})
	run("ASK", func(t *testing.T, c *client) {
		other.Text("CLUSTER", "SETSLOT", fmt.Sprint(slot), "IMPORTING", owner.Text("CLUSTER", "MYID"))
		owner.Text("CLUSTER", "SETSLOT", fmt.Sprint(slot), "MIGRATING", other.Text("CLUSTER", "MYID"))
		c.do([]string{"RPUSH {b}new 1", "BLPOP {b}new 0", "SET {b}big " + strings.Repeat("x", 1<<20), "WATCH {b}m", "MULTI", "INCR {b}m", "EXEC"},
			":1", "*2 $6 {b}new $1 1", "+OK", "+OK", "+OK", "+QUEUED", "*1 :1")
	})
}
