package redis

import (
	"bytes"
	"context"
	"fmt"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/cluster"
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
)

// beforeWrite is a connection that calls hook before each write.
type beforeWrite struct {
	net.Conn
	hook func([]byte)
}

func (c beforeWrite) Write(b []byte) (int, error) {
	c.hook(b)
	return c.Conn.Write(b)
}

// The subtests share one cluster and run in order. Its long node timeout prevents unplanned failovers.
func TestClusterWideCommandsAreCompleteOrFail(t *testing.T) {
	t.Parallel()
	nodes, c := startCluster(t, "--cluster-node-timeout", "5000", "--cluster-replica-no-failover", "yes")
	ctx, cancel := context.WithTimeout(bg, 3*time.Minute)
	defer cancel()
	require.NoError(t, c.Ping(ctx))
	keys := keysOf(c)
	number := func(t *testing.T, c *Client, line string) int {
		t.Helper()
		n, err := Ask(ctx, c, split(line), (*Cmd).Int64)
		require.NoError(t, err, line)
		return int(n)
	}
	client := func(t *testing.T, o Options) *Client {
		o.Addrs = nodes.Addrs()[:1]
		c, err := NewCluster(o)
		require.NoError(t, err)
		t.Cleanup(func() { _ = c.Close(); <-c.Done() })
		require.NoError(t, c.Ping(ctx))
		return c
	}

	t.Run("administration reaches replicas too", func(t *testing.T) {
		script := NewScript("return 7")
		require.NoError(t, c.DoBatch(ctx, []*Cmd{split("ACL SETUSER u on"), split("CONFIG SET maxmemory-samples 7"), script.Load()}, nil))
		for _, n := range nodes.Nodes {
			require.Equal(t, "[default u]", n.Text("ACL", "USERS"))
			require.Equal(t, "[maxmemory-samples 7]", n.Text("CONFIG", "GET", "maxmemory-samples"))
		}
		require.Equal(t, 1, number(t, c, "ACL DELUSER u"))
		for _, n := range nodes.Nodes {
			require.Equal(t, "[default]", n.Text("ACL", "USERS"))
		}
		err := c.Do(ctx, split("CONFIG SET no-such-option 1"))
		require.Equal(t, "ERR", codeOf(err))
		require.Equal(t, fdengine.Answered, fdengine.FateOf(err))
		require.Equal(t, "NOTBUSY", codeOf(c.Do(ctx, split("SCRIPT KILL"))))
	})
	t.Run("a single key is found on any shard", func(t *testing.T) {
		for _, key := range keys {
			do(t, c, Set(key, 1))
			got, err := Ask(ctx, c, Build("RANDOMKEY"), (*Cmd).Text)
			require.NoError(t, err)
			require.Equal(t, key, got)
			require.Equal(t, 1, number(t, c, fmt.Sprint("CLUSTER COUNTKEYSINSLOT ", cluster.Slot([]byte(key)))))
			do(t, c, Build("FLUSHALL"))
		}
		_, err := Ask(ctx, c, Build("RANDOMKEY"), (*Cmd).Text)
		require.ErrorIs(t, err, Nil)
	})
	t.Run("subscribers and slow logs of all nodes count", func(t *testing.T) {
		slow := 0
		for _, n := range nodes.Nodes {
			_, err := n.Witness().Do("SUBSCRIBE", "news")
			require.NoError(t, err)
			n.Text("CONFIG", "SET", "slowlog-log-slower-than", "0")
			n.Text("CONFIG", "SET", "slowlog-log-slower-than", "-1")
			slow += n.Int("SLOWLOG", "LEN")
		}
		for _, c := range []*Client{c, client(t, Options{Protocol: 2})} {
			for line, want := range map[string][]string{"PUBSUB CHANNELS": {"news"}, "PUBSUB NUMSUB news none": {"news", "6", "none", "0"}} {
				got, err := Ask(ctx, c, split(line), (*Cmd).Strings)
				require.NoError(t, err)
				require.Equal(t, want, got)
			}
			require.Equal(t, slow, number(t, c, "SLOWLOG LEN"))
			entries, err := Ask(ctx, c, split("SLOWLOG GET 1000"), (*Cmd).Slice)
			require.NoError(t, err)
			require.Len(t, entries, slow)
		}
	})
	t.Run("calls that reach one node refuse", func(t *testing.T) {
		for i, err := range []error{
			c.Do(ctx, NewTx(Set("k", 1), Build("FLUSHALL"))),
			c.Do(ctx, NewTx(split("ACL DELUSER u"))),
			c.Do(ctx, NewTx(split("SCRIPT LOAD return"))),
			c.Do(ctx, split("LATENCY LATEST")),
			c.TrySubmit(split("ACL DELUSER u"), newOutcome()),
			c.Watch(ctx, func(tx *Conn) error { return tx.Do(ctx, NewTx(Build("FLUSHALL"))) }, "k"),
		} {
			require.ErrorIs(t, err, fdengine.ErrNotSent, i)
		}
		do(t, c, Build("INFO"))
		require.NoError(t, c.Do(ctx, NewTx(Ping(), split("SCRIPT LOAD return"), Get("k"))))
		require.NoError(t, c.Masters()[0].Do(ctx, NewTx(Build("DBSIZE"))))
	})
	t.Run("without the right to CLUSTER NODES", func(t *testing.T) {
		for _, n := range nodes.Nodes {
			n.Text("ACL", "SETUSER", "few", "on", ">pw", "~*", "+@all", "-cluster", "+cluster|slots")
		}
		few := client(t, Options{Username: "few", Password: "pw"})
		for _, key := range keys {
			do(t, c, Set(key, 1))
		}
		require.Equal(t, 3, number(t, few, "DBSIZE"))
		do(t, few, split("SCRIPT LOAD return"))
		require.ErrorIs(t, few.Do(ctx, split("ACL DELUSER u")), fdengine.ErrNotSent)

		nodes.Master(0).Text("ACL", "SETUSER", "few", "-flushall")
		err := few.Do(ctx, Build("FLUSHALL"))
		requireMaybe(t, err)
		require.ErrorContains(t, err, "NOPERM")
		require.Equal(t, 1, number(t, c, "DBSIZE"))
	})
	t.Run("a slot in migration", func(t *testing.T) {
		from := nodes.Master(0)
		from.Text("CLUSTER", "SETSLOT", "0", "MIGRATING", nodes.Master(16000).Text("CLUSTER", "MYID"))
		defer from.Text("CLUSTER", "SETSLOT", "0", "STABLE")
		err := c.Do(ctx, Build("FLUSHALL").WithTimeout(200*time.Millisecond))
		require.ErrorIs(t, err, fdengine.ErrNotSent)
		require.ErrorIs(t, err, fdengine.ErrTimeout)
		do(t, c, split("CONFIG RESETSTAT"))
	})
	t.Run("a slot that moves during the command", func(t *testing.T) {
		for name, slot := range map[string]int{"DBSIZE": 1, "FLUSHALL": 2} {
			held, resume := make(chan struct{}, 1), make(chan struct{})
			release := sync.OnceFunc(func() { close(resume) })
			defer release()
			var sends atomic.Int32
			o := Options{Engine: fdengine.Options{ReadTimeout: time.Minute, WriteTimeout: time.Minute}}
			o.DialFunc = func(ctx context.Context, network, addr string) (net.Conn, error) {
				conn, err := new(net.Dialer).DialContext(ctx, network, addr)
				return beforeWrite{conn, func(b []byte) {
					if bytes.Contains(b, []byte(name)) && sends.Add(1) == 1 {
						held <- struct{}{}
						<-resume
					}
				}}, err
			}
			slow, result := client(t, o), make(chan error, 1)
			go func() { result <- slow.Do(ctx, Build(name)) }()
			select {
			case <-held:
			case err := <-result:
				t.Fatalf("%s was not sent: %v", name, err)
			}
			nodes.MoveSlots(slot, slot, nodes.Master(slot), nodes.Master(16000))
			release()
			if err := <-result; name == "FLUSHALL" {
				require.ErrorIs(t, err, ErrIncomplete)
				requireMaybe(t, err)
				require.EqualValues(t, 3, sends.Load())
			} else {
				require.NoError(t, err)
				require.Greater(t, int(sends.Load()), 3, "a read is repeated")
			}
		}
	})
	t.Run("a stale topology", func(t *testing.T) {
		do(t, c, Build("FLUSHALL"))
		for _, key := range keys {
			do(t, c, Set(key, 1))
		}
		other := client(t, Options{})
		slot := int(cluster.Slot([]byte(keys[0])))
		added := nodes.Add(nil)
		nodes.MoveSlots(slot, slot, nodes.Master(slot), added)
		require.Equal(t, 3, number(t, c, "DBSIZE"))
		do(t, other, Build("FLUSHALL"))
		require.Zero(t, added.Int("DBSIZE"))
	})
	t.Run("a dead replica", func(t *testing.T) {
		master := nodes.Master(16000)
		nodes.Replica(master).Kill9()
		err := c.Do(ctx, split("ACL DELUSER few"))
		requireMaybe(t, err)
		require.NotErrorIs(t, err, fdengine.ErrNotSent)
		require.Equal(t, "[default]", master.Text("ACL", "USERS"))
		do(t, c, split("SCRIPT LOAD return"))
		require.Zero(t, number(t, c, "DBSIZE"))
	})
}

// Valkey 9.1 runs MSETEX on whichever node receives it, where no reader finds the keys.
func TestMSETEXNeverWritesToTheWrongNode(t *testing.T) {
	binary := testserver.ChooseRedis(t, testserver.Version{Major: 8, Minor: 4}, testserver.Version{Valkey: true, Major: 9, Minor: 1})
	t.Setenv("FULLDUPLEX_REDIS_SERVER", binary) // every node of the cluster runs this binary
	nodes, _ := startCluster(t, "--cluster-node-timeout", "5000", "--cluster-replica-no-failover", "yes")
	ways := map[string]func(*Client, *Cmd) error{
		"Do":      func(c *Client, cmd *Cmd) error { return c.Do(bg, cmd) },
		"DoBatch": func(c *Client, cmd *Cmd) error { return c.DoBatch(bg, []*Cmd{cmd}, nil) },
		"Submit":  func(c *Client, cmd *Cmd) error { return submitAll(t, c, []*Cmd{cmd})[0] },
		"Tx":      func(c *Client, cmd *Cmd) error { return c.Do(bg, NewTx(Ping(), cmd)) },
		"Stream":  func(c *Client, cmd *Cmd) error { return c.Stream().Do(bg, cmd) },
		"Watch": func(c *Client, cmd *Cmd) error {
			return c.Watch(bg, func(tx *Conn) error { return tx.Do(bg, NewTx(cmd)) })
		},
	}
	slot := int(cluster.Slot([]byte("a")))
	from, to := nodes.Master(slot), nodes.Master(0)
	clients := map[string]*Client{}
	for way, send := range ways {
		c, err := NewCluster(Options{Addrs: nodes.Addrs()[:1]})
		require.NoError(t, err)
		t.Cleanup(func() { _ = c.Close(); <-c.Done() })
		clients[way] = c
		cmd := NewCmd("MSETEX", 2, "a", way, "{a}2", way, "EX", 600)
		require.NoError(t, send(c, cmd), way)
		n, err := cmd.Int64()
		require.NoError(t, err)
		require.EqualValues(t, 1, n)
		require.Equal(t, "CROSSSLOT", codeOf(send(c, split("MSETEX 2 a x b y"))), way)
		require.Equal(t, way, from.Text("GET", "a"))
	}
	nodes.MoveSlots(slot, slot, from, to)
	for way, send := range ways {
		err := send(clients[way], NewCmd("MSETEX", 1, "a", way+" again"))
		if err != nil && (way == "Stream" || way == "Watch") { // Stream and Watch do not follow redirects
			require.Equal(t, "MOVED", codeOf(err))
		} else {
			require.NoError(t, err, way)
			require.Equal(t, way+" again", to.Text("GET", "a"))
		}
		require.Zero(t, from.Int("DBSIZE"), way)
	}
}
