package vconn

import (
	"fmt"
	"io"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/scripted"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
)

// confirmAfter returns a server script that confirms each subscribe or unsubscribe command after a
// delay. It drops the connection at the channel "cut".
func confirmAfter(delay time.Duration) func(scripted.Request) scripted.Action {
	return func(req scripted.Request) scripted.Action {
		verb := strings.ToLower(req.Verb())
		count := 1
		switch {
		case req.Token() == "cut":
			return scripted.DropBefore()
		case !strings.HasSuffix(verb, "subscribe"):
			return scripted.Action{}
		case strings.HasSuffix(verb, "unsubscribe"):
			count = 0
		}

		reply := scripted.AppendBulk(scripted.AppendBulk([]byte("*3\r\n"), verb), req.Token())
		return scripted.Action{Delay: delay, Reply: fmt.Appendf(reply, ":%d\r\n", count)}
	}
}

// timeWrite returns how long a successful Write of b takes.
func (c *client) timeWrite(b []byte) time.Duration {
	c.t.Helper()
	start := time.Now()
	n, err := c.conn.Write(b)
	require.NoError(c.t, err)
	require.Len(c.t, b, n)
	return time.Since(start)
}

func TestFirstSubscriptionIsAwaited(t *testing.T) {
	const delay = 100 * time.Millisecond
	for _, b := range [][]byte{
		request("subscribe news"), request("PSUBSCRIBE news"), request("SSubscribe news"),
		[]byte("subscribe news\r\n"), append(request("GET k"), request("SUBSCRIBE news")...),
	} {
		for _, split := range []int{0, 11, len(b) - 1} {
			bubble(t, confirmAfter(delay), new(Dialer), func(t *testing.T, s *scripted.Server, c *client) {
				require.Zero(t, c.timeWrite(b[:split]))
				require.Equal(t, delay, c.timeWrite(b[split:]), "%q", b)
				require.Equal(t, 1, s.Executions("news"))
			})
		}
	}
}

func TestWaitForASubscriptionIsBounded(t *testing.T) {
	for name, tc := range map[string]struct {
		prepare func(*Conn)
		want    time.Duration
	}{
		"no deadline":   {func(*Conn) {}, time.Second},
		"far deadline":  {func(c *Conn) { _ = c.SetDeadline(time.Now().Add(time.Hour)) }, time.Second},
		"near deadline": {func(c *Conn) { _ = c.SetWriteDeadline(time.Now().Add(time.Second)) }, time.Second / 2},
		"new deadline":  {func(c *Conn) { time.AfterFunc(time.Millisecond, func() { _ = c.SetWriteDeadline(time.Now()) }) }, time.Millisecond},
		"end of input":  {func(c *Conn) { time.AfterFunc(time.Millisecond, c.Drain) }, time.Millisecond},
	} {
		bubble(t, confirmAfter(3*time.Second), new(Dialer), func(t *testing.T, _ *scripted.Server, c *client) {
			tc.prepare(c.conn.(*Conn))
			require.Equal(t, tc.want, c.timeWrite(request("SUBSCRIBE a")), name)
			require.Equal(t, "*3 $9 subscribe $1 a :1", c.reply(), name)
		})
	}
}

func TestLaterSubscriptionsAreNotAwaited(t *testing.T) {
	d := new(Dialer)
	bubble(t, confirmAfter(3*time.Second), d, func(t *testing.T, _ *scripted.Server, c *client) {
		c.send("SUBSCRIBE a")
		require.Zero(t, c.timeWrite(request("SUBSCRIBE a")), "the first is under way")
		c.reply()
		c.reply()
		require.Zero(t, c.timeWrite(request("SUBSCRIBE a")), "the first is confirmed")
		c.reply()

		c.ask("UNSUBSCRIBE a")
		require.Equal(t, time.Second, c.timeWrite(request("SUBSCRIBE a")), "a pool may reuse the connection")
		c.reply()
	})
}

func TestProxyDoesNotAwaitASubscription(t *testing.T) {
	d := new(Dialer)
	d.Options.Addr = "server"
	bubble(t, confirmAfter(time.Second), d, func(t *testing.T, _ *scripted.Server, _ *client) {
		c := proxied(t, d, Peer{})
		require.Zero(t, c.timeWrite(request("SUBSCRIBE a")))
		require.Equal(t, "*3 $9 subscribe $1 a :1", c.reply())
	})
}

func TestCutAmidSubscriptionsClosesTheClient(t *testing.T) {
	bubble(t, confirmAfter(time.Millisecond), new(Dialer), func(t *testing.T, s *scripted.Server, c *client) {
		c.do([]string{"SUBSCRIBE a", "UNSUBSCRIBE a", "SUBSCRIBE cut", "SUBSCRIBE b"}, "*3 $9 subscribe $1 a :1", "*3 $11 unsubscribe $1 a :0")
		_, err := c.read()
		require.Equal(t, io.EOF, err)
		synctest.Wait()
		require.Zero(t, s.Executions("b"))
	})
}

// Subscriptions that are written together get a server's replies, also if some are refused.
func TestPipelinedSubscriptionsWithErrors(t *testing.T) {
	t.Parallel()
	s, d := server(t, testserver.RedisOptions{})
	s.Text("ACL", "SETUSER", "ann", "on", ">pw", "~*", "resetchannels", "&a", "&b", "+@all")
	commands := []string{
		"SUBSCRIBE a", "SUBSCRIBE b denied", "SUBSCRIBE", "PSUBSCRIBE a b", "UNSUBSCRIBE", "UNSUBSCRIBE", "PUNSUBSCRIBE a b",
		"SUBSCRIBE denied", "SUBSCRIBE b a", "PING", "GET k", "UNSUBSCRIBE a", "UNSUBSCRIBE b", "ECHO end",
	}

	for _, hello := range []string{"HELLO 2", "HELLO 3"} {
		c, direct := dial(t, d, s.Addr()), dialDirect(t, s)
		for _, each := range []*client{c, direct} {
			each.ask(hello, "AUTH ann pw")
			each.send(commands...)
		}
		for want := ""; want != "$3 end"; {
			want = direct.reply()
			require.Equal(t, want, c.reply(), hello)
		}
	}
}

func TestMessageStaysBetweenItsConfirmations(t *testing.T) {
	script := func(req scripted.Request) scripted.Action {
		a := confirmAfter(0)(req)
		if req.Token() == "b" {
			a.PushAfter = request("message b hello")
		}
		return a
	}
	bubble(t, script, new(Dialer), func(t *testing.T, _ *scripted.Server, c *client) {
		c.send("SUBSCRIBE a", "SUBSCRIBE b", "SUBSCRIBE c")
		for _, want := range []string{"subscribe $1 a", "subscribe $1 b", "hello", "subscribe $1 c"} {
			require.Contains(t, c.reply(), want)
		}
	})
}

func TestPipelinedShardChannelsChangeMaster(t *testing.T) {
	t.Parallel()
	testserver.NeedVersion(t, 7, 0)
	nodes, d := testserver.StartCluster(t, "--cluster-node-timeout", "60000"), &Dialer{FindCluster: true}
	t.Cleanup(func() { _ = d.Close() })

	c := dial(t, d, nodes.Addrs()[0])
	c.send("SSUBSCRIBE a", "SSUBSCRIBE b", "SUBSCRIBE __keyevent@0__:del", "PSUBSCRIBE news.* __key*__:*", "SUNSUBSCRIBE a", "SSUBSCRIBE b")
	for _, want := range []string{"a :1", "-CROSSSLOT", "-ERR keyspace", "-ERR keyspace", "a :0", "b :1"} {
		require.Contains(t, c.reply(), want)
	}
}
