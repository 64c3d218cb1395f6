package lone

import (
	"fmt"
	"runtime"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/enginehook"
	"github.com/fdengine/fullduplex/internal/testrig/relay"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
	"github.com/fdengine/fullduplex/redis"
)

// rig is a client that reaches its server through a relay. The key "list" holds a list.
type rig struct {
	server *testserver.Redis
	link   *relay.Relay
	client *redis.Client
}

// eachTransport runs test without TLS and with it.
func eachTransport(t *testing.T, test func(*testing.T, rig)) {
	for _, secure := range []bool{false, true} {
		t.Run(fmt.Sprint("TLS=", secure), func(t *testing.T) {
			server := testserver.StartRedis(t, testserver.RedisOptions{TLS: secure, First: []string{"RPUSH", "list", "a"}})
			backend := server.Addr()
			if secure {
				backend = server.TLSAddr()
			}

			link := relay.Start(t, backend, relay.Options{})
			test(t, rig{server, link, connect(t, redis.Options{Addr: link.Addr(), TLS: server.TLSConfig()})})
		})
	}
}

func connect(t *testing.T, o redis.Options) *redis.Client { return connectWith(t, redis.New, o) }

func connectWith(t *testing.T, open func(redis.Options) (*redis.Client, error), o redis.Options) *redis.Client {
	if runtime.GOOS == "windows" {
		t.Skip("sockets cannot be inspected")
	}

	client, err := open(o)
	require.NoError(t, err)
	t.Cleanup(func() { _ = client.Close(); <-client.Done() })
	return client
}

// loneCalls returns how many commands the callers of c have written themselves.
func loneCalls(c *redis.Client) (n uint64) {
	for _, master := range c.Masters() {
		n += enginehook.LoneCalls(master.Engine())
	}
	return n
}

// untilLone repeats call until it has used the connection itself, which takes longer on a slow machine.
func untilLone(t *testing.T, c *redis.Client, call func() error) {
	t.Helper()
	before := loneCalls(c)
	for calls := 0; loneCalls(c) == before; calls++ {
		require.Less(t, calls, 20_000, "no call used the connection itself")
		require.NoError(t, call())
	}
}

// asLoneCaller runs scenario after untilLone, and proves that it used the connection itself. A pause of
// the machine can end the reader's rest in between. The scenario must then pass too, and runs again.
func asLoneCaller(t *testing.T, c *redis.Client, warmUp func() error, scenario func()) {
	t.Helper()
	for range 100 {
		untilLone(t, c, warmUp)
		before := loneCalls(c)
		scenario()
		if loneCalls(c) > before {
			return
		}
	}
	t.Fatal("the scenario never used the connection itself")
}

func errorOf[T any](_ T, err error) error { return err }
