package names

import (
	"context"
	"fmt"
	"net"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"

	"github.com/fdengine/fullduplex/internal/testrig/dns"
	"github.com/fdengine/fullduplex/internal/testrig/relay"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
	"github.com/fdengine/fullduplex/redis"
)

const (
	firstIP  = "127.0.0.2"
	secondIP = "127.0.0.3"
	patience = 25 * time.Second
)

var (
	resolver  = dns.Install()
	endpoints atomic.Int32
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// endpoint is a name with a port of its own.
type endpoint struct{ name, port string }

func newEndpoint(t *testing.T, ips ...string) endpoint {
	_, port, _ := net.SplitHostPort(testserver.FreeAddr(t))
	e := endpoint{fmt.Sprintf("db%d.test", endpoints.Add(1)), port}
	resolver.Set(e.name, ips...)
	return e
}

func (e endpoint) addr() string { return e.name + ":" + e.port }

// forward makes ip lead to the server at target.
func (e endpoint) forward(t *testing.T, ip, target string) *relay.Relay {
	l, err := net.Listen("tcp", ip+":"+e.port)
	require.NoError(t, err)
	r := relay.Serve(l, target, relay.Options{})
	t.Cleanup(r.Close)
	return r
}

// silence makes the kernel ignore connects to ip, by filling a listener's backlog.
func (e endpoint) silence(t *testing.T, ip string) {
	l, err := net.Listen("tcp", ip+":"+e.port)
	require.NoError(t, err)
	t.Cleanup(func() { _ = l.Close() })
	socket, err := l.(*net.TCPListener).SyscallConn()
	require.NoError(t, err)
	require.NoError(t, socket.Control(func(fd uintptr) { require.NoError(t, syscall.Listen(int(fd), 0)) }))
	filler, err := net.Dial("tcp", l.Addr().String())
	require.NoError(t, err)
	t.Cleanup(func() { _ = filler.Close() })
}

func open(t *testing.T, newClient func(redis.Options) (*redis.Client, error), o redis.Options) *redis.Client {
	c, err := newClient(o)
	require.NoError(t, err)
	t.Cleanup(func() { _ = c.Close(); <-c.Done() })
	return c
}

func limited(t *testing.T) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	t.Cleanup(cancel)
	return ctx
}

func await(t *testing.T, what string, holds func() bool) {
	t.Helper()
	for end := time.Now().Add(patience); !holds(); time.Sleep(20 * time.Millisecond) {
		require.True(t, time.Now().Before(end), what)
	}
}

// serves reports whether command was the last one of a client of s.
func serves(s *testserver.Redis, command string) bool {
	return strings.Contains(s.Text("CLIENT", "LIST"), "cmd="+command)
}
