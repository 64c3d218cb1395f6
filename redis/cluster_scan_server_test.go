package redis

import (
	"fmt"
	"net"
	"strconv"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/cluster"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
)

// scanAcross counts the distinct keys that the Keys iterator yields. It calls the change function
// after the first key.
func scanAcross(d Doer, change func()) (int, error) {
	seen := map[string]bool{}
	for key, err := range Typed(d).ScanIter(bg, ScanArgs{Match: "key:*"}) {
		if err != nil {
			return len(seen), err
		}
		if len(seen) == 0 {
			change()
		}
		seen[key] = true
	}
	return len(seen), nil
}

// startScan reads the first page of a scan and returns a function that reads the others.
func startScan(t *testing.T, c *Client, words ...any) (finish func() error) {
	cursor := "0"
	next := func() error {
		cmd := NewCmd(words...).Args(cursor, "COUNT", 100)
		if err := c.Do(bg, cmd); err != nil {
			return err
		}
		_, err := fmt.Sscanf(string(cmd.reply), "*2\r\n$%d\r\n%s", new(int), &cursor)
		return err
	}
	require.NoError(t, next())
	require.NotEqual(t, "0", cursor)
	return func() (err error) {
		for cursor != "0" && err == nil {
			err = next()
		}
		return err
	}
}

const scannedKeys = 5000

// fillForScan writes scannedKeys keys, and the set "{a}set" with as many members.
func fillForScan(t *testing.T, c *Client) {
	cmds := []*Cmd{NewCmd("SADD", "{a}set")}
	for i := range scannedKeys {
		cmds[0].Arg(fmt.Sprint("m", i))
		cmds = append(cmds, Set(fmt.Sprint("key:", i), 1))
	}
	require.NoError(t, c.DoBatch(bg, cmds, nil))
}

// Each server process has its own hash seed, so reusing a cursor on another process would skip
// keys.
func TestScanAcrossFailoverOrRestartCompletesOrFails(t *testing.T) {
	t.Parallel()
	a, b := standaloneServer(t), standaloneServer(t)
	fillForScan(t, connect(t, Options{Addr: a.Addr()}))
	assignRoles(t, a, b)
	c := connect(t, Options{Addrs: []string{a.Addr(), b.Addr()}})

	finish := startScan(t, c, "SCAN")
	a.Text("CLIENT", "KILL", "TYPE", "normal")
	require.NoError(t, finish(), "a cursor survives a reconnect")

	keys, members := startScan(t, c, "SCAN"), startScan(t, c, "SSCAN", "{a}set")
	n, err := scanAcross(c, func() { a.Kill9(); b.Text("REPLICAOF", "NO", "ONE") })
	require.NoError(t, err)
	require.Equal(t, scannedKeys, n)
	require.ErrorIs(t, keys(), ErrScanInterrupted)
	require.ErrorIs(t, members(), ErrScanInterrupted)

	b.Text("SAVE")
	single := connect(t, Options{Addr: b.Addr()})
	for _, d := range []Doer{single, single.Engine()} {
		n, err = scanAcross(d, func() { b.Kill9(); b.Restart() })
		require.NoError(t, err)
		require.Equal(t, scannedKeys, n)
	}
}

func TestClusterScanAcrossFailoverOrReshardingCompletesOrFails(t *testing.T) {
	t.Parallel()
	nodes, c := startCluster(t, "--cluster-node-timeout", "5000")
	fillForScan(t, c)
	slot := int(cluster.Slot([]byte("a")))
	for _, change := range []func(){
		func() { nodes.Failover(slot); nodes.AwaitHealthy() },
		func() { nodes.MoveSlots(slot, slot+20, nodes.Master(slot), nodes.Master(0)) },
	} {
		keys, members := startScan(t, c, "SCAN"), startScan(t, c, "SSCAN", "{a}set")
		n, err := scanAcross(c, change)
		require.NoError(t, err)
		require.Equal(t, scannedKeys, n)
		require.ErrorIs(t, keys(), ErrScanInterrupted)
		require.ErrorIs(t, members(), ErrScanInterrupted)
	}

	// A key moves while the slot map stays the same.
	keys, members := startScan(t, c, "SCAN"), startScan(t, c, "SSCAN", "{a}set")
	id := func(n *testserver.Redis) string { return n.Text("CLUSTER", "MYID") }
	from, to := nodes.Master(slot), nodes.Master(8000)
	to.Text("CLUSTER", "SETSLOT", strconv.Itoa(slot), "IMPORTING", id(from))
	from.Text("CLUSTER", "SETSLOT", strconv.Itoa(slot), "MIGRATING", id(to))
	host, port, _ := net.SplitHostPort(to.Addr())
	from.Text("MIGRATE", host, port, "{a}set", "0", "30000")
	require.ErrorIs(t, keys(), ErrScanInterrupted)
	require.ErrorIs(t, members(), ErrScanInterrupted)
	require.NoError(t, startScan(t, c, "SSCAN", "{a}set")(), "every page follows the ASK")
}
