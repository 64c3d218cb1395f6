package redis_test

import (
	"bytes"
	"context"
	"fmt"
	"net"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/scripted"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
	"github.com/fdengine/fullduplex/redis"
)

func TestBlockedGapStartsAtTheLastAnsweredPing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		e, c := newEndpoint(t, redis.Options{Engine: fdengine.Options{PingEvery: 2500 * time.Millisecond, ReadTimeout: 500 * time.Millisecond}})
		sub, err := c.SubscribeTo(t.Context(), redis.SubscribeOptions{Channels: []string{"c"}, Buffer: 1, Block: true})
		require.NoError(t, err)
		began, message := time.Now(), scripted.PushFrame("message", "c", strings.Repeat("m", 1000))
		receive := func() redis.Message {
			m, err := sub.Receive(t.Context())
			require.NoError(t, err)
			return m
		}
		eachSecond(6, func() { e.Conn(0).Push(message); receive() })

		// The replies to further pings never get past this backlog. Only the silence after it may time out.
		e.noPong.Store(true)
		e.pings.Store(0)
		e.Conn(0).Push(bytes.Repeat(message, 30))
		eachSecond(30, func() { require.Nil(t, receive().Missed) })
		assert.GreaterOrEqual(t, e.pings.Load(), int32(9))
		require.Equal(t, began.Add(5*time.Second), receive().Missed.From)
	})
}

// turnCounter counts the round trips on a connection, and the most bytes written between two reads.
type turnCounter struct {
	net.Conn
	written     int64
	turns, most atomic.Int64
}

func (c *turnCounter) Read(b []byte) (int, error) { c.written = 0; return c.Conn.Read(b) }

func (c *turnCounter) Write(b []byte) (int, error) {
	if c.written == 0 {
		c.turns.Add(1)
	}
	c.written += int64(len(b))
	c.most.Store(max(c.most.Load(), c.written))
	return c.Conn.Write(b)
}

func TestRestoringManyChannelsTakesFewRoundTrips(t *testing.T) {
	s := testserver.StartRedis(t, testserver.RedisOptions{})
	var last atomic.Pointer[turnCounter]
	c := openClient(t, redis.New, redis.Options{Addr: s.Addr(), DialFunc: func(ctx context.Context, network, addr string) (net.Conn, error) {
		conn, err := new(net.Dialer).DialContext(ctx, network, addr)
		if err != nil {
			return nil, err
		}
		last.Store(&turnCounter{Conn: conn})
		return last.Load(), nil
	}})
	names := make([]string, redis.Sized(10_000, 100_000)) // about 4,000 fit in one round trip
	for i := range names {
		names[i] = fmt.Sprintf("user:%036d", i)
	}
	sub, err := c.Subscribe(t.Context(), names...)
	require.NoError(t, err)
	require.Equal(t, 1, s.Int("CLIENT", "KILL", "TYPE", "pubsub"))
	m, err := sub.Receive(t.Context())
	require.NoError(t, err)
	require.NotNil(t, m.Missed)
	require.Contains(t, s.Text("INFO", "stats"), fmt.Sprintf("pubsub_channels:%d\r\n", len(names)))
	t.Log(last.Load().turns.Load(), "round trips")
	require.LessOrEqual(t, last.Load().turns.Load(), int64(redis.Sized(8, 50)))
	require.LessOrEqual(t, last.Load().most.Load(), int64(256<<10))
}

func TestLargeMessageIsAllocatedOnceAndReleased(t *testing.T) {
	const size = 4_000_000
	s := testserver.StartRedis(t, testserver.RedisOptions{})
	sub, err := openClient(t, redis.New, redis.Options{Addr: s.Addr()}).Subscribe(t.Context(), "c")
	require.NoError(t, err)
	var before, after runtime.MemStats
	runtime.GC()
	runtime.ReadMemStats(&before)
	s.Int("EVAL", "return redis.call('PUBLISH', 'c', string.rep('m', ARGV[1]))", "0", fmt.Sprint(size))
	m, err := sub.Receive(t.Context())
	require.NoError(t, err)
	require.Equal(t, size, len(m.Payload))
	require.NoError(t, sub.Ping(t.Context()))
	runtime.GC()
	runtime.ReadMemStats(&after)
	assert.Less(t, after.TotalAlloc-before.TotalAlloc, uint64(size*3/2))
	assert.Less(t, after.HeapAlloc, before.HeapAlloc+size/2)
}

func TestPayloadsOfAllSizesStayIntact(t *testing.T) {
	s := testserver.StartRedis(t, testserver.RedisOptions{})
	c := openClient(t, redis.New, redis.Options{Addr: s.Addr()})
	sub, err := c.PSubscribe(t.Context(), "*")
	require.NoError(t, err)
	const count = 400
	payload := func(i int) []byte { return bytes.Repeat([]byte{byte(i)}, i*7919%(1<<(i*7%20))) }
	p := c.Pipeline()
	for i := range count {
		p.PublishBytes(fmt.Sprint(i/2), payload(i))
	}
	require.NoError(t, p.Exec(t.Context()))
	require.NoError(t, sub.Ping(t.Context())) // all messages are buffered now
	for i := range count {
		m, err := sub.Receive(t.Context())
		require.NoError(t, err)
		require.Equal(t, fmt.Sprint(i/2), m.Channel)
		require.True(t, bytes.Equal(payload(i), m.Payload), "message %d", i)
		clear(m.Payload[:cap(m.Payload)])
	}
}

// The client has no slot map yet when the subscriptions start.
func TestSubscriptionsStartAtTheirChannelsMaster(t *testing.T) {
	servers := redis.BorrowCluster(t)
	c := openClient(t, redis.NewCluster, redis.Options{Addrs: servers.Addrs()})
	var all sync.WaitGroup
	for i := range 30 {
		all.Go(func() {
			_, err := c.Subscribe(t.Context(), fmt.Sprint("user:", i), "everyone")
			assert.NoError(t, err)
		})
	}
	all.Wait()
	for i := range 30 {
		name := fmt.Sprint("user:", i)
		owner := servers.Master(servers.Nodes[0].Int("CLUSTER", "KEYSLOT", name))
		require.Equal(t, 1, owner.Int("PUBLISH", name, "m"), name)
	}
}

// hookedConn calls beforeWrite for each write, which fails if that returns an error.
type hookedConn struct {
	net.Conn
	beforeWrite func() error
}

func (c hookedConn) Write(b []byte) (int, error) {
	if err := c.beforeWrite(); err != nil {
		return 0, err
	}
	return c.Conn.Write(b)
}

func TestFailedPingKeepsTheMessagesThatHaveArrived(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		e, c := newEndpoint(t, redis.Options{Engine: fdengine.Options{PingEvery: time.Second}})
		var broken atomic.Bool
		e.wrap = func(conn net.Conn) net.Conn {
			broken.Store(false)
			return hookedConn{conn, func() error {
				if broken.Load() {
					return syscall.EPIPE
				}
				return nil
			}}
		}
		sub, err := c.SubscribeTo(t.Context(), redis.SubscribeOptions{Channels: []string{"c"}, Buffer: 1, Block: true})
		require.NoError(t, err)
		began := time.Now()
		broken.Store(true)
		e.Conn(0).Push(bytes.Repeat(scripted.PushFrame("message", "c", strings.Repeat("m", 1000)), 30))
		eachSecond(30, func() {
			m, err := sub.Receive(t.Context())
			require.NoError(t, err)
			require.Nil(t, m.Missed)
		})
		m, err := sub.Receive(t.Context())
		require.NoError(t, err)
		require.Equal(t, began, m.Missed.From)
	})
}

// What the link cannot carry within WriteTimeout would fill the send buffer, and time out each time.
func TestSubscriptionWritesFitASlowLink(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		e, c := newEndpoint(t, redis.Options{Engine: fdengine.Options{WriteTimeout: time.Second}})
		var conn turnCounter
		e.wrap = func(inner net.Conn) net.Conn { conn.Conn = inner; return &conn }
		e.delay.Store(int64(time.Second / 50))
		names := make([]string, 300)
		for i := range names {
			names[i] = fmt.Sprintf("%01000d", i)
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		_, err := c.Subscribe(ctx, names...)
		require.NoError(t, err)
		require.Less(t, conn.most.Load(), int64(50*1000))
	})
}

func TestSubscriptionsAvoidAMasterThatOutlastedADeadline(t *testing.T) {
	servers := redis.BorrowCluster(t)
	silent := servers.Master(servers.Nodes[0].Int("CLUSTER", "KEYSLOT", "a")).Addr()
	var hangs atomic.Bool
	dial := func(ctx context.Context, network, addr string) (net.Conn, error) {
		if hangs.Load() && addr == silent {
			<-ctx.Done()
		}
		return new(net.Dialer).DialContext(ctx, network, addr)
	}
	c := openClient(t, redis.NewCluster, redis.Options{Addrs: servers.Addrs(), DialFunc: dial, DialTimeout: time.Minute})
	require.NoError(t, c.Set(t.Context(), "b", "v"))
	hangs.Store(true)
	require.Eventually(t, func() bool {
		ctx, cancel := context.WithTimeout(t.Context(), 500*time.Millisecond)
		defer cancel()
		_, err := c.Subscribe(ctx, "a")
		return err == nil
	}, 15*time.Second, time.Millisecond)
}
