package main

import (
	"fmt"
	"io"
	"net"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/relay"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
	"github.com/fdengine/fullduplex/redis"
	"github.com/fdengine/fullduplex/redis/vconn"
)

// Work that a client sends at once travels together: through the proxy, through the dialer, and
// from the Go client.
func TestRoundTrips(t *testing.T) {
	t.Parallel()
	server := startCounted(t, testserver.RedisOptions{})
	cluster := startCounted(t, testserver.RedisOptions{Cluster: true})
	masters := startCountedMasters(t)

	for _, row := range []struct {
		name   string
		target *countedTarget
		limit  int
		raw    func(*rawClient) (operation func()) // for the proxy and the dialer
		typed  func(*testing.T, *redis.Client)     // for the Go client
	}{
		{name: "addBulk of 500 to a cluster", target: cluster, limit: 12, raw: rawAddBulk},
		{name: "addBulk of 500 to three masters", target: masters, limit: 12, raw: rawAddBulk},
		{name: "200 pushes to a cluster", target: cluster, limit: 4, raw: rawPushes(200, 1)},
		{name: "200 pushes to three masters", target: masters, limit: 4, raw: rawPushes(200, 10)},
		{name: "200 transactions", target: server, limit: 4, raw: rawTransactions},
		{name: "200 scripts and commands", target: server, limit: 4, raw: rawScriptsAndCommands},
		{name: "10000 pushes", target: server, limit: 12, raw: rawPushes(10000, 1)},
		{name: "1000 subscriptions", target: server, limit: 10, raw: rawSubscriptions},
		{name: "30 pops of a named client", target: server, limit: 30, raw: rawNamedPops},

		{name: "200 pushes", target: server, limit: 1, typed: typedPushes(200, 1)},
		{name: "10000 pushes", target: server, limit: 2, typed: typedPushes(10000, 1)},
		{name: "200 pushes to a cluster", target: cluster, limit: 1, typed: typedPushes(200, 1)},
		{name: "200 pushes to three masters", target: masters, limit: 1, typed: typedPushes(200, 10)},
		{name: "200 transactions", target: server, limit: 1, typed: typedTransactions},
		{name: "200 transactions to three masters", target: masters, limit: 1, typed: typedTransactions},
		{name: "200 scripts and commands", target: server, limit: 1, typed: typedScriptsAndCommands},
		{name: "200 scripts and commands to three masters", target: masters, limit: 1, typed: typedScriptsAndCommands},
		{name: "1000 subscriptions", target: server, limit: 3, typed: typedSubscriptions},
		{name: "1000 subscriptions to three masters", target: masters, limit: 3, typed: typedSubscriptions},
	} {
		target := row.target
		bound := func(path string, prepare func(*testing.T) func()) {
			t.Run(path+"/"+row.name, func(t *testing.T) {
				t.Log("round trips:", target.trips.AtMost(t, row.limit, func() func() {
					target.flush(t)
					return prepare(t)
				}))
			})
		}

		if row.typed != nil {
			bound("client", func(t *testing.T) func() {
				c := target.openClient(t)
				return func() { row.typed(t, c) }
			})
			continue
		}
		bound("dialer", func(t *testing.T) func() { return row.raw(target.openDialer(t)) })
		if target.options.DialFunc == nil { // the proxy takes only an address
			bound("proxy", func(t *testing.T) func() { return row.raw(target.openProxy(t)) })
		}
	}
}

// countedTarget is a server or a cluster behind relays that count round trips.
type countedTarget struct {
	trips   relay.Trips
	masters []*testserver.Redis
	options redis.Options
}

// startCounted starts one server. As a cluster it announces the port of its relay.
func startCounted(t *testing.T, o testserver.RedisOptions) *countedTarget {
	target := new(countedTarget)
	front := relay.Start(t, "", relay.Options{OnLink: target.trips.Watch})
	_, port, _ := net.SplitHostPort(front.Addr())
	o.Args = []string{"--cluster-announce-port", port}
	s := testserver.StartRedis(t, o)
	front.SetBackend(s.Addr())

	target.masters = []*testserver.Redis{s}
	target.options.Addr = front.Addr()
	return target
}

func startCountedMasters(t *testing.T) *countedTarget {
	nodes := testserver.StartCluster(t, "--cluster-node-timeout", "60000")
	target := &countedTarget{masters: nodes.Nodes[:3]}
	target.options.Addr = nodes.Addrs()[0]
	target.options.DialFunc = relay.StartGroup(t, relay.Options{OnLink: target.trips.Watch}).DialContext
	return target
}

func (target *countedTarget) flush(t *testing.T) {
	for _, s := range target.masters {
		for _, command := range [][]string{{"FLUSHALL"}, {"SCRIPT", "FLUSH"}} {
			_, err := s.Do(command...)
			require.NoError(t, err)
		}
	}
}

// keyOfEachMaster is read before a count, so that the shared connections are open.
var keyOfEachMaster = []string{"b", "c", "a"}

func (target *countedTarget) openClient(t *testing.T) *redis.Client {
	c, err := redis.Open(t.Context(), target.options)
	require.NoError(t, err)
	t.Cleanup(func() { _ = c.Close() })

	for _, key := range keyOfEachMaster {
		_, err := c.LLen(t.Context(), key)
		require.NoError(t, err)
	}
	return c
}

func (target *countedTarget) openDialer(t *testing.T) *rawClient {
	d := &vconn.Dialer{Options: target.options, FindCluster: true}
	t.Cleanup(func() { _ = d.Close() })
	conn, err := d.DialContext(t.Context(), "tcp", target.options.Addr)
	require.NoError(t, err)
	t.Cleanup(func() { _ = conn.Close() })
	return newRawClient(t, conn)
}

func (target *countedTarget) openProxy(t *testing.T) *rawClient {
	socket, _ := start(t, target.options.Addr)
	conn, _ := connect(t, socket)
	return newRawClient(t, conn)
}

// rawClient collects a pipeline and the replies that it must get.
type rawClient struct {
	t                 *testing.T
	conn              net.Conn
	requests, replies []byte
}

func newRawClient(t *testing.T, conn net.Conn) *rawClient {
	require.NoError(t, conn.SetDeadline(time.Now().Add(2*time.Minute)))
	c := &rawClient{t: t, conn: conn}
	for _, key := range keyOfEachMaster {
		c.add(":0", "LLEN", key)
		c.run()
	}
	return c
}

// add appends a request. In reply, spaces separate the lines.
func (c *rawClient) add(reply string, words ...string) {
	c.requests = fmt.Appendf(c.requests, "*%d\r\n", len(words))
	for _, word := range words {
		c.requests = fmt.Appendf(c.requests, "$%d\r\n%s\r\n", len(word), word)
	}
	c.replies = append(c.replies, strings.ReplaceAll(reply+" ", " ", "\r\n")...)
}

// send writes the requests at once.
func (c *rawClient) send() {
	_, err := c.conn.Write(c.requests)
	require.NoError(c.t, err)
	c.requests = nil
}

// run sends the requests and checks their replies.
func (c *rawClient) run() {
	c.send()

	got := make([]byte, len(c.replies))
	n, err := io.ReadFull(c.conn, got)
	require.Equal(c.t, string(c.replies), string(got[:n]), err)
	c.replies = nil
}

const rpushSource = "return redis.call('RPUSH', KEYS[1], ARGV[1])"

// rawAddBulk is shaped like BullMQ's addBulk: a long script with the keys of a queue, sent first by
// source and then by digest.
func rawAddBulk(c *rawClient) func() {
	source := strings.Repeat("-- padding\n", 1000) + rpushSource
	args := []string{"9"}
	for i := range 9 {
		args = append(args, fmt.Sprint("bull:{mail}:key", i))
	}
	args = append(args, strings.Repeat("j", 150))

	script := []string{"EVAL", source}
	byDigest := []string{"EVALSHA", redis.NewScript(source).Digest()}
	for i := range 500 {
		c.add(fmt.Sprint(":", i+1), append(script, args...)...)
		script = byDigest
	}
	return c.run
}

func rawPushes(n, queues int) func(*rawClient) func() {
	return func(c *rawClient) func() {
		for i := range n {
			c.add(fmt.Sprint(":", i/queues+1), "RPUSH", fmt.Sprint("q", i%queues), strconv.Itoa(i))
		}
		return c.run
	}
}

func rawTransactions(c *rawClient) func() {
	c.add(":1", "SADD", "queues", "q")
	c.run()

	for i := range 200 {
		c.add("+OK", "MULTI")
		c.add("+QUEUED", "SADD", "queues", "q")
		c.add("+QUEUED", "RPUSH", "q", strconv.Itoa(i))
		c.add(fmt.Sprint("*2 :0 :", i+1), "EXEC")
	}
	return c.run
}

func rawScriptsAndCommands(c *rawClient) func() {
	for i := range 100 {
		c.add(fmt.Sprint(":", i+1), "EVAL", rpushSource, "1", "q", "job")
		c.add(fmt.Sprint(":", i+1), "LLEN", "q")
	}
	return c.run
}

func rawSubscriptions(c *rawClient) func() {
	for i := range 1000 {
		channel := fmt.Sprintf("user%03d", i)
		c.add(fmt.Sprintf("*3 $9 subscribe $7 %s :%d", channel, i+1), "SUBSCRIBE", channel)
	}
	return c.run
}

func rawNamedPops(c *rawClient) func() {
	pop := func() {
		c.add("*2 $1 q $3 job", "BLPOP", "q", "0")
		c.run()
	}
	c.add("+OK", "CLIENT", "SETNAME", "worker")
	for i := range 31 {
		c.add(fmt.Sprint(":", i+1), "RPUSH", "q", "job")
	}
	pop() // opens the dedicated connection

	return func() {
		for range 30 {
			pop()
		}
	}
}

func requireLength(t *testing.T, want int, result *redis.Result[int64]) {
	got, err := result.Result()
	require.NoError(t, err)
	require.EqualValues(t, want, got)
}

func typedPushes(n, queues int) func(*testing.T, *redis.Client) {
	return func(t *testing.T, c *redis.Client) {
		p := c.Pipeline()
		for i := range n {
			p.RPush(fmt.Sprint("q", i%queues), "job")
		}
		length := p.LLen("q0")

		require.NoError(t, p.Exec(t.Context()))
		requireLength(t, n/queues, length)
	}
}

// typedTransactions runs each transaction in a goroutine of its own.
func typedTransactions(t *testing.T, c *redis.Client) {
	errs := make(chan error, 200)
	for i := range cap(errs) {
		tx := c.TxPipeline()
		tx.SAdd(fmt.Sprintf("{%d}queues", i%10), "q")
		tx.RPush(fmt.Sprintf("{%d}q", i%10), "job")
		go func() { errs <- tx.Exec(t.Context()) }()
	}

	for range cap(errs) {
		require.NoError(t, <-errs)
	}
}

// typedScriptsAndCommands runs a script that no server has yet.
func typedScriptsAndCommands(t *testing.T, c *redis.Client) {
	script := redis.NewScript(rpushSource)
	p := c.Pipeline()
	var lengths []*redis.Result[int64]
	for i := range 100 {
		queue := fmt.Sprint("q", i%10)
		p.RunScript(script, []string{queue}, "job")
		lengths = append(lengths, p.LLen(queue))
	}

	require.NoError(t, p.Exec(t.Context()))
	for i, length := range lengths {
		requireLength(t, i/10+1, length)
	}
}

// typedSubscriptions includes the handshake of the subscription's connection.
func typedSubscriptions(t *testing.T, c *redis.Client) {
	var channels []string
	for i := range 1000 {
		channels = append(channels, fmt.Sprint("user", i))
	}

	s, err := c.Subscribe(t.Context(), channels...)
	require.NoError(t, err)
	require.NoError(t, s.Close())
}
