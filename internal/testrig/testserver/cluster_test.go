package testserver_test

import (
	"context"
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/testserver"
)

func TestClusterReplacesKilledPausedAndDemotedMasters(t *testing.T) {
	t.Parallel() // the test spends most of its time waiting
	c := testserver.StartCluster(t)
	require.Len(t, c.Addrs(), 6)
	first := c.Master(0)
	second := c.Master(8000)
	third := c.Master(16383)
	require.Equal(t, c.Nodes[:3], []*testserver.Redis{first, second, third})
	key := keyIn(t, c, 0, 5460)
	require.Equal(t, "OK", first.Text("SET", key, "v"))
	require.NoError(t, first.Replicated(1))

	next, took := c.Failover(8000)
	t.Logf("planned: %v", took)
	require.Same(t, c.Nodes[4], next)
	require.Same(t, second, c.Replica(next))

	first.Kill9()
	next, took = c.AwaitMaster(0, first)
	t.Logf("killed: %v", took)
	require.Same(t, c.Nodes[3], next)
	require.Equal(t, "v", next.Text("GET", key))
	first.Restart()
	c.AwaitHealthy()
	require.Same(t, first, c.Replica(next))

	third.Stop()
	next, took = c.AwaitMaster(16383, third)
	t.Logf("halted: %v", took)
	require.Same(t, c.Nodes[5], next)
	third.Cont()
	c.AwaitHealthy()
	require.Same(t, third, c.Replica(next))
}

func TestAClusterMovesSlotsGrowsAndShrinksUnderLoad(t *testing.T) {
	t.Parallel() // the test spends most of its time waiting
	c := testserver.StartCluster(t)
	from := c.Nodes[0]
	key := keyIn(t, c, 100, 200)
	slot := from.Int("CLUSTER", "KEYSLOT", key)
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	addr, counted := c.Nodes[1].Addr(), make(chan int, 1)
	go func() {
		n := 0
		for ctx.Err() == nil {
			if err := increment(addr, key); err != nil {
				t.Errorf("after %d: %v", n, err)
				break
			}
			n++
		}
		counted <- n
	}()

	to := c.Add(nil)
	c.MoveSlots(100, 200, from, to)
	require.Same(t, to, c.Master(slot))
	require.Same(t, from, c.Master(201))
	c.MoveSlots(100, 150, to, from)
	replica := c.Add(to)
	require.Same(t, replica, c.Replica(to))
	c.Remove(to, c.Nodes[1])
	require.Same(t, c.Nodes[1], c.Master(200))
	require.Len(t, c.Nodes, 7)
	cancel()
	require.Equal(t, <-counted, c.Master(slot).Int("GET", key))
}

// keyIn returns a key whose slot is between first and last, inclusive.
func keyIn(t *testing.T, c *testserver.Cluster, first, last int) string {
	for i := range 10000 {
		if slot := c.Nodes[0].Int("CLUSTER", "KEYSLOT", strconv.Itoa(i)); first <= slot && slot <= last {
			return strconv.Itoa(i)
		}
	}
	t.Fatal("no key")
	return ""
}

// increment sends INCR key to addr and follows MOVED and ASK redirects.
func increment(addr, key string) error {
	asking := false
	for {
		w, err := testserver.NewWitness(context.Background(), "tcp", addr, nil)
		if err != nil {
			return err
		}
		if asking {
			_, _ = w.Do("ASKING")
		}
		_, err = w.Do("INCR", key)
		_ = w.Close()
		if err == nil {
			return nil
		}
		f := strings.Fields(err.Error())
		if f[0] != "ASK" && f[0] != "MOVED" {
			return err
		}
		asking, addr = f[0] == "ASK", f[2]
	}
}
