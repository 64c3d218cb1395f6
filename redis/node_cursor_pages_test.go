package redis

import (
	"errors"
	"fmt"
	"maps"
	"net"
	"slices"
	"strconv"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/cluster"
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/memnet"
	"github.com/fdengine/fullduplex/internal/testrig/scripted"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
)

// pageSender sends one page of a scan of "{a}set", and returns its cursor and the number of its members.
type pageSender func(t *testing.T, c *Client, cursor string) (next string, members int, err error)

func readPage(frame []byte) (next string, members int, err error) {
	_, err = fmt.Sscanf(string(frame), "*2\r\n$%d\r\n%s\r\n*%d", new(int), &next, &members)
	return next, members, err
}

func sendingCmd(send func(c *Client, scan *Cmd) error) pageSender {
	return func(t *testing.T, c *Client, cursor string) (next string, members int, err error) {
		scan := NewCmd("SSCAN", "{a}set", cursor, "COUNT", 500)
		if err = send(c, scan); err != nil {
			require.ErrorIs(t, scan.err, ErrScanInterrupted, "the command has no reply to read")
			return "", 0, err
		}
		return readPage(scan.reply)
	}
}

func sendingPipeline(begin func(c *Client) *Pipeline) pageSender {
	return func(t *testing.T, c *Client, cursor string) (next string, members int, err error) {
		p := begin(c)
		count, page := p.SCard("{a}set"), p.Do("SSCAN", "{a}set", cursor, "COUNT", 500)
		err = p.Exec(bg)
		require.EqualValues(t, scannedKeys, count.Val(), "the other commands are not affected")
		if err != nil {
			require.ErrorIs(t, page.Err(), ErrScanInterrupted)
			return "", 0, err
		}
		return readPage(page.Val().frame)
	}
}

// awaitSubmitted fails unless the completion gets the caller's own command.
func awaitSubmitted(cmd fdengine.Command, submit func(fdengine.Command, fdengine.Completion) error) error {
	done := make(chan error, 1)
	err := submit(cmd, fdengine.CompletionFunc(func(got fdengine.Command, err error) {
		if got != cmd {
			err = fmt.Errorf("the completion got a %T", got)
		}
		done <- err
	}))
	if err != nil {
		return err
	}
	return <-done
}

func submitAndWait(c *Client, cmd fdengine.Command) error {
	return awaitSubmitted(cmd, func(cmd fdengine.Command, done fdengine.Completion) error { return c.Submit(bg, cmd, done) })
}

var pageSenders = map[string]pageSender{
	"DoBatch":      sendingCmd(func(c *Client, scan *Cmd) error { return c.DoBatch(bg, []*Cmd{Get("key:1"), scan}, nil) }),
	"Tx":           sendingCmd(func(c *Client, scan *Cmd) error { return c.Do(bg, NewTx(NewCmd("SCARD", "{a}set"), scan)) }),
	"Submit":       sendingCmd(func(c *Client, scan *Cmd) error { return submitAndWait(c, scan) }),
	"TrySubmit":    sendingCmd(func(c *Client, scan *Cmd) error { return awaitSubmitted(scan, c.TrySubmit) }),
	"submitted Tx": sendingCmd(func(c *Client, scan *Cmd) error { return submitAndWait(c, NewTx(scan)) }),
	"Pipeline":     sendingPipeline((*Client).Pipeline),
	"TxPipeline":   sendingPipeline((*Client).TxPipeline),
}

// requireScans starts a scan in each way, each on a new client, and calls change. Each must then end with
// want, and be whole if that is nil.
func requireScans(t *testing.T, senders map[string]pageSender, connect func() *Client, change func(), want error) {
	t.Helper()
	var rest []func()
	for name, send := range senders {
		c := connect()
		cursor, seen, err := send(t, c, "0")
		require.NoError(t, err, name)
		require.NotEqual(t, "0", cursor)
		rest = append(rest, func() {
			// A transaction is not resent, so the client must first have noticed the change.
			pollUntil(t, func() bool { return c.Do(bg, NewCmd("SCARD", "{a}set")) == nil })
			for members := 0; cursor != "0" && err == nil; seen += members {
				cursor, members, err = send(t, c, cursor)
			}
			require.ErrorIs(t, err, want, name)
			if want == nil {
				require.Equal(t, scannedKeys, seen, name)
			}
		})
	}
	change()
	for _, finish := range rest {
		finish()
	}
}

func TestScansBesideDoAreWholeOrFail(t *testing.T) {
	t.Parallel()
	a, b := standaloneServer(t), standaloneServer(t)
	fillForScan(t, connect(t, Options{Addr: a.Addr()}))
	assignRoles(t, a, b)

	for _, rights := range []string{"", "-info"} {
		o := asApp(Options{Addr: a.Addr()}, rights, a)
		requireScans(t, pageSenders, func() *Client { return connect(t, o) }, func() {}, nil)
	}

	single := func() *Client { return connect(t, Options{Addr: a.Addr()}) }
	a.Text("CONFIG", "RESETSTAT")
	requireScans(t, pageSenders, single, func() { a.Text("CLIENT", "KILL", "TYPE", "normal") }, nil)
	require.Contains(t, a.Text("INFO", "commandstats"), fmt.Sprintf("cmdstat_info:calls=%d,", 2*len(pageSenders)), "one for each connection")

	both := func() *Client { return connect(t, Options{Addrs: []string{a.Addr(), b.Addr()}}) }
	requireScans(t, pageSenders, both, func() { a.Kill9(); b.Text("REPLICAOF", "NO", "ONE") }, ErrScanInterrupted)
}

// connSenders borrow a connection for each page.
var connSenders = map[string]pageSender{
	"Watch": sendingCmd(func(c *Client, scan *Cmd) error {
		return c.Watch(bg, func(tx *Conn) error { return tx.Do(bg, scan) }, "{a}set")
	}),
	"watched Tx": sendingCmd(func(c *Client, scan *Cmd) error {
		return c.Watch(bg, func(tx *Conn) error { return tx.Do(bg, NewTx(scan)) }, "{a}set")
	}),
	"Pipeline of a Conn": func(t *testing.T, c *Client, cursor string) (next string, members int, err error) {
		conn, err := c.Lend(bg)
		require.NoError(t, err)
		defer conn.Close()
		return sendingPipeline(func(*Client) *Pipeline { return conn.Pipeline() })(t, c, cursor)
	},
	"DoAndWait": sendingCmd(func(c *Client, scan *Cmd) error {
		_, err := c.DoAndWait(bg, NewTx(scan, Incr("{a}pages")), WaitOptions{Replicas: 1, Timeout: time.Millisecond})
		if errors.Is(err, ErrUnconfirmed) {
			return nil
		}
		return err
	}),
}

func TestScansOnBorrowedConnectionsAreWholeOrFail(t *testing.T) {
	t.Parallel()
	s := standaloneServer(t)
	fillForScan(t, connect(t, Options{Addr: s.Addr()}))
	s.Text("SAVE")

	o := Options{Addr: s.Addr()}
	client := func() *Client {
		c := connect(t, o)
		require.NoError(t, c.Ping(bg))
		return c
	}
	cut := func() { s.Text("CLIENT", "KILL", "TYPE", "normal") }
	requireScans(t, connSenders, client, cut, nil)
	requireScans(t, connSenders, client, func() { s.Kill9(); s.Restart() }, ErrScanInterrupted)

	o = asApp(o, "-info", s)
	requireScans(t, connSenders, client, func() {}, nil)
	requireScans(t, connSenders, client, cut, ErrScanInterrupted)
}

// Scans of one key get the same cursors, so each connection must count as the same server.
func TestScansOnSeveralConnsInterruptNoOtherWithoutINFO(t *testing.T) {
	t.Parallel()
	s := standaloneServer(t)
	fillForScan(t, connect(t, Options{Addr: s.Addr()}))
	c := connect(t, asApp(Options{Addr: s.Addr()}, "-info", s))
	var doers []Doer
	for range 2 {
		conn, err := c.Lend(bg)
		require.NoError(t, err)
		defer conn.Close()
		doers = append(doers, conn)
	}
	doers = append(doers, c) // last, so the scans begin before the shared connection exists

	for cursor, next := "0", ""; next != "0"; cursor = next {
		for _, d := range doers {
			var err error
			next, _, err = sendingCmd(func(_ *Client, scan *Cmd) error { return d.Do(bg, scan) })(t, c, cursor)
			require.NoError(t, err)
		}
	}
}

func TestClusterScansBesideDoAreWholeOrFail(t *testing.T) {
	t.Parallel()
	nodes, c := startCluster(t, "--cluster-node-timeout", "5000")
	fillForScan(t, c)
	connect := func() *Client { return connectCluster(t, Options{Addrs: nodes.Addrs()}) }
	slot := int(cluster.Slot([]byte("a")))
	all := maps.Clone(pageSenders)
	maps.Copy(all, connSenders)
	requireScans(t, all, connect, func() { nodes.Failover(slot); nodes.AwaitHealthy() }, ErrScanInterrupted)

	// The set moves while the slot map stays the same, so each later page follows an ASK.
	requireScans(t, pageSenders, connect, func() {
		id := func(n *testserver.Redis) string { return n.Text("CLUSTER", "MYID") }
		from, to := nodes.Master(slot), nodes.Master(8000)
		to.Text("CLUSTER", "SETSLOT", strconv.Itoa(slot), "IMPORTING", id(from))
		from.Text("CLUSTER", "SETSLOT", strconv.Itoa(slot), "MIGRATING", id(to))
		host, port, _ := net.SplitHostPort(to.Addr())
		from.Text("MIGRATE", host, port, "{a}set", "0", "30000")
	}, ErrScanInterrupted)
	requireScans(t, pageSenders, connect, func() {}, nil)
}

// The error names the first command that failed, and the scan has no reply in either case.
func TestAScanIsInterruptedBesideAFailedCommand(t *testing.T) {
	t.Parallel()
	s := standaloneServer(t)
	c := connect(t, Options{Addr: s.Addr()})
	fillForScan(t, c)
	s.Text("SAVE")
	cursor, _, err := pageSenders["Tx"](t, c, "0")
	require.NoError(t, err)
	s.Restart()
	pollUntil(t, func() bool { return c.Do(bg, NewCmd("SCARD", "{a}set")) == nil })

	for at := range 2 {
		scan := NewCmd("SSCAN", "{a}set", cursor)
		cmds := slices.Insert([]*Cmd{Incr("{a}set")}, at, scan)
		failed, ok := errors.AsType[*TxError](c.Do(bg, NewTx(cmds...)))
		require.True(t, ok)
		require.Zero(t, failed.Index)
		require.Equal(t, at == 0, errors.Is(failed, ErrScanInterrupted))
		require.ErrorIs(t, scan.Err(), ErrScanInterrupted)
	}
}

// The connection can be given up before its last replies are read. Their cursors could never be checked.
func TestAPageWithoutAConnectionIsInterrupted(t *testing.T) {
	t.Parallel()
	c := connect(t, Options{Addr: standaloneServer(t).Addr()})
	fillForScan(t, c)
	scan := NewCmd("SSCAN", "{a}set", "0")
	require.NoError(t, c.Do(bg, scan))

	page := scanPage{cmd: scan, from: &location{master: c.node}}
	require.Nil(t, page.query())
	require.ErrorIs(t, page.check(new(cursorLog)), ErrScanInterrupted)
	require.ErrorIs(t, scan.Err(), ErrScanInterrupted)
}

// Node a redirects the first page to b, which refuses it, so a answers after all.
func TestABatchedScanBelongsToTheServerThatAnswersItsResend(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var network memnet.Network
		var refused atomic.Bool
		for _, node := range []string{"a", "b"} {
			serveScript(t, &network, node+":1", func(req scripted.Request) scripted.Action {
				switch verb := req.Verb(); {
				case slices.Equal(req.Args, []string{"CLUSTER", "SLOTS"}):
					const shard = "*3\r\n:%d\r\n:%d\r\n*3\r\n$1\r\n%s\r\n:1\r\n$1\r\n%[3]s\r\n"
					return scripted.Reply("*2\r\n" + fmt.Sprintf(shard, 0, 99, "b") + fmt.Sprintf(shard, 100, 16383, "a"))
				case slices.Equal(req.Args, []string{"CLUSTER", "MYID"}):
					return scripted.Action{Reply: scripted.AppendBulk(nil, node)}
				case verb == "INFO":
					return scripted.Action{Reply: scripted.AppendBulk(nil, "# Server\r\nrun_id:"+node+"\r\n")}
				case verb == "ASKING":
					return scripted.Reply("+OK\r\n")
				case verb != "SSCAN":
					return answerAs(true, req)
				case node == "b":
					refused.Store(true)
					return scripted.Refuse("TRYAGAIN Multiple keys request during rehashing of slot")
				case !refused.Load():
					return scripted.Refuse("ASK 15495 b:1")
				}
				return scripted.Reply("*2\r\n$1\r\n7\r\n*0\r\n")
			})
		}

		c := openFakeCluster(t, Options{Addr: "a:1", DialFunc: network.Dial})
		for _, cursor := range []string{"0", "7"} {
			require.NoError(t, c.DoBatch(bg, []*Cmd{NewCmd("SSCAN", "{a}set", cursor), NewCmd("SSCAN", "{a}other", cursor)}, nil))
		}
		require.True(t, refused.Load())
	})
}
