package vconn

import (
	"fmt"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/cluster"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
)

// writesOfEachPath has a write of a new key in the slot of "a" for each path to a master.
var writesOfEachPath = map[string][]string{
	"single":      {"SET {a}single 1"},
	"pipeline":    {"SET {a}pipeline 1", "GET b"},
	"script":      {"EVAL return(redis.call('INCR',KEYS[1])) 1 {a}script"},
	"transaction": {"MULTI", "SET {a}transaction 1", "EXEC"},
	"dedicated":   {"SET {a}dedicated " + strings.Repeat("v", maxShared)},
}

// writeOnEachPath returns a client for each path that has made its write.
func writeOnEachPath(t *testing.T, d *Dialer, addr string) map[string]*client {
	clients := map[string]*client{}
	for path, commands := range writesOfEachPath {
		c := dial(t, d, addr)
		c.send(commands...)
		for range commands {
			require.NotRegexp(t, "^-", c.reply(), path)
		}
		clients[path] = c
	}
	return clients
}

func beginMigration(slot int, from, to *testserver.Redis) {
	to.Text("CLUSTER", "SETSLOT", fmt.Sprint(slot), "IMPORTING", from.Text("CLUSTER", "MYID"))
	from.Text("CLUSTER", "SETSLOT", fmt.Sprint(slot), "MIGRATING", to.Text("CLUSTER", "MYID"))
}

func TestWaitFailsAfterTheTargetOfARedirectRestarts(t *testing.T) {
	for _, redirect := range []string{"ASK", "MOVED"} {
		t.Run(redirect, func(t *testing.T) {
			t.Parallel()
			nodes := testserver.StartCluster(t, "--cluster-node-timeout", "60000")
			slot := int(cluster.Slot([]byte("a")))
			from, to := nodes.Master(slot), nodes.Master(int(cluster.Slot([]byte("c"))))
			// A dialer follows MOVED only once, so each path gets its own.
			clients, dialers := map[string]*client{}, map[string]*Dialer{}
			for path := range writesOfEachPath {
				dialers[path] = &Dialer{FindCluster: true, ErrorReplies: true}
				defer dialers[path].Close()
				clients[path] = dial(t, dialers[path], from.Addr())
				clients[path].do([]string{"EXISTS a", "EXISTS c"}, ":0", ":0")
			}
			if redirect == "ASK" {
				beginMigration(slot, from, to)
			} else {
				nodes.MoveSlots(slot, slot, from, to)
			}
			for path, c := range clients {
				c.send(writesOfEachPath[path]...)
				for range writesOfEachPath[path] {
					require.NotRegexp(t, "^-", c.reply(), path)
				}
			}
			bystander := dial(t, dialers["single"], from.Addr())
			bystander.do([]string{"SET foo 1"}, "+OK")
			require.Same(t, from, nodes.Master(int(cluster.Slot([]byte("foo")))))
			require.Equal(t, len(clients), to.Int("DBSIZE"))
			// End the migration first: Valkey's replicas copy it, and one that is cut off keeps it.
			for _, n := range []*testserver.Redis{from, to} {
				n.Text("CLUSTER", "SETSLOT", fmt.Sprint(slot), "STABLE")
				n.Text("CLUSTER", "SAVECONFIG")
			}
			to.Kill9()
			to.Restart()
			nodes.AwaitHealthy()
			require.Zero(t, to.Int("DBSIZE"))
			for path, c := range clients {
				if reply := c.ask("WAIT 1 5000"); !strings.HasPrefix(reply, "-UNCERTAIN") {
					t.Errorf("%s: WAIT replied %s", path, reply)
				}
			}
			bystander.do([]string{"WAIT 1 0"}, ":1")
		})
	}
}

func TestWaitCoversTheNewOwnerOfASlotAfterARedirect(t *testing.T) {
	t.Parallel()
	nodes := testserver.StartCluster(t, "--cluster-node-timeout", "60000")
	d := &Dialer{FindCluster: true}
	defer d.Close()
	slot := int(cluster.Slot([]byte("a")))
	from, to := nodes.Master(slot), nodes.Master(0)
	c := dial(t, d, from.Addr())
	c.do([]string{"SET a 1"}, "+OK")
	nodes.MoveSlots(slot, slot, from, to)
	nodes.Replica(to).Stop()
	c.do([]string{"EXISTS a", "WAIT 1 50"}, ":1", ":0")
}

// The importing master has no slot yet, so the slot map lacks it.
func TestWaitCoversAMasterThatImportsItsFirstSlot(t *testing.T) {
	t.Parallel()
	nodes := testserver.StartCluster(t, "--cluster-node-timeout", "60000")
	d := &Dialer{FindCluster: true}
	defer d.Close()
	slot := int(cluster.Slot([]byte("a")))
	from, to := nodes.Master(slot), nodes.Add(nil)
	replica := nodes.Add(to)
	beginMigration(slot, from, to)
	for path, c := range writeOnEachPath(t, d, from.Addr()) {
		require.Equal(t, ":1", c.ask("WAIT 1 0"), path)
	}
	require.Equal(t, len(writesOfEachPath), to.Int("DBSIZE"))
	replica.Stop()
	for path, c := range writeOnEachPath(t, d, from.Addr()) {
		require.Equal(t, ":0", c.ask("WAIT 1 50"), path)
	}
}

// The key of the dummy write before a WAIT may fall into a migrating slot.
func TestWaitSucceedsWhileManySlotsMigrate(t *testing.T) {
	t.Parallel()
	nodes := testserver.StartCluster(t, "--cluster-node-timeout", "60000")
	d := &Dialer{FindCluster: true}
	defer d.Close()
	slot := int(cluster.Slot([]byte("a")))
	from, to := nodes.Master(slot), nodes.Master(0)
	for i := 15000; i < 16384; i++ {
		beginMigration(i, from, to)
	}
	for range 6 {
		for path, c := range writeOnEachPath(t, d, from.Addr()) {
			require.Equal(t, ":1", c.ask("WAIT 1 0"), path)
		}
	}
}
