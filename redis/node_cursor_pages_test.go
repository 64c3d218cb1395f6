package redis

import (
	"errors"
	"fmt"
	"net"
	"slices"
	"strconv"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/cluster"
	"github.com/fdengine/fullduplex/fdengine"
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
func requireScans(t *testing.T, connect func() *Client, change func(), want error) {
	t.Helper()
	var rest []func()
	for name, send := range pageSenders {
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
		requireScans(t, func() *Client { return connect(t, o) }, func() {}, nil)
	}

	single := func() *Client { return connect(t, Options{Addr: a.Addr()}) }
	a.Text("CONFIG", "RESETSTAT")
	requireScans(t, single, func() { a.Text("CLIENT", "KILL", "TYPE", "normal") }, nil)
	require.Contains(t, a.Text("INFO", "commandstats"), fmt.Sprintf("cmdstat_info:calls=%d,", 2*len(pageSenders)), "one for each connection")

	both := func() *Client { return connect(t, Options{Addrs: []string{a.Addr(), b.Addr()}}) }
	requireScans(t, both, func() { a.Kill9(); b.Text("REPLICAOF", "NO", "ONE") }, ErrScanInterrupted)
}

func TestClusterScansBesideDoAreWholeOrFail(t *testing.T) {
	t.Parallel()
	nodes, c := startCluster(t, "--cluster-node-timeout", "5000")
	fillForScan(t, c)
	connect := func() *Client { return connectCluster(t, Options{Addrs: nodes.Addrs()}) }
	slot := int(cluster.Slot([]byte("a")))
	requireScans(t, connect, func() { nodes.Failover(slot); nodes.AwaitHealthy() }, ErrScanInterrupted)

	// The set moves while the slot map stays the same, so each later page follows an ASK.
	requireScans(t, connect, func() {
		id := func(n *testserver.Redis) string { return n.Text("CLUSTER", "MYID") }
		from, to := nodes.Master(slot), nodes.Master(8000)
		to.Text("CLUSTER", "SETSLOT", strconv.Itoa(slot), "IMPORTING", id(from))
		from.Text("CLUSTER", "SETSLOT", strconv.Itoa(slot), "MIGRATING", id(to))
		host, port, _ := net.SplitHostPort(to.Addr())
		from.Text("MIGRATE", host, port, "{a}set", "0", "30000")
	}, ErrScanInterrupted)
	requireScans(t, connect, func() {}, nil)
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
