package vconn

import (
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/memnet"
	"github.com/fdengine/fullduplex/internal/testrig/scripted"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
	"github.com/fdengine/fullduplex/redis"
)

// wiretap records what a dialer writes to each address.
type wiretap struct {
	sync.Mutex
	written map[string]string
}

type tappedConn struct {
	net.Conn
	tap  *wiretap
	addr string
}

func (c tappedConn) Write(b []byte) (int, error) {
	c.tap.Lock()
	c.tap.written[c.addr] += string(b)
	c.tap.Unlock()
	return c.Conn.Write(b)
}

func tap(d *Dialer, dial dialFunc) *wiretap {
	w := &wiretap{written: map[string]string{}}
	d.Options.DialFunc = func(ctx context.Context, network, addr string) (net.Conn, error) {
		conn, err := dial(ctx, network, addr)
		if err != nil {
			return nil, err
		}
		return tappedConn{conn, w, addr}, nil
	}
	return w
}

func (w *wiretap) to(addr string) string {
	w.Lock()
	defer w.Unlock()
	return w.written[addr]
}

func TestNoPlaintextCredentialsAreSentToATLSPort(t *testing.T) {
	const addr = "server:1"
	ports := map[string]func(net.Conn){
		"hangs up":       func(c net.Conn) { _, _ = c.Read(make([]byte, 5)) },
		"sends an alert": func(c net.Conn) { _, _ = c.Write([]byte{21, 3, 3, 0, 2, 2, 70}); _, _ = io.Copy(io.Discard, c) },
		"is silent":      func(c net.Conn) { _, _ = io.Copy(io.Discard, c) },
	}
	logins := []struct {
		name, command string
		options       redis.Options
		findCluster   bool
	}{
		{name: "AUTH", command: "AUTH secret"},
		{name: "HELLO", command: "HELLO 3 AUTH ann secret"},
		{name: "cluster seed", command: "AUTH ann secret", findCluster: true},
		{name: "Password", command: "SUBSCRIBE c", options: redis.Options{Password: "secret"}},
		{name: "Addrs", command: "GET k", options: redis.Options{Addrs: []string{addr}, Password: "secret"}},
		{name: "Credentials", command: "GET k", options: redis.Options{
			Credentials: func(context.Context) (string, string, error) { return "ann", "secret", nil },
		}},
		{name: "Sentinel", command: "GET k", options: redis.Options{
			Addrs: []string{addr}, MasterName: "m", SentinelPassword: "secret",
		}},
	}
	for behavior, serve := range ports {
		for _, login := range logins {
			t.Run(behavior+"/"+login.name, func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					var network memnet.Network
					l, err := network.Listen(addr)
					require.NoError(t, err)
					defer l.Close()
					go func() {
						for conn, err := l.Accept(); err == nil; conn, err = l.Accept() {
							go func() { serve(conn); _ = conn.Close() }()
						}
					}()
					d := &Dialer{Options: login.options, FindCluster: login.findCluster}
					defer d.Close()
					wire := tap(d, network.Dial)
					c := dial(t, d, addr)
					c.send(login.command)
					_, err = c.read()
					require.NotContains(t, wire.to(addr), "secret")
					require.ErrorContains(t, err, "TLS")
					require.Greater(t, strings.Count(wire.to(addr), "PING"), 1, "the dial is retried")
				})
			})
		}
	}
}

func TestAServerThatHangsUpBeforeAUTHGetsTheLogin(t *testing.T) {
	for _, action := range []scripted.Action{scripted.DropBefore(), {Refuse: "NOAUTH log in", Close: true}} {
		synctest.Test(t, func(t *testing.T) {
			var loggedIn sync.Map
			s := scripted.New(scripted.Options{OnHandshake: func(c *scripted.ServerConn, req scripted.Request) scripted.Action {
				if slices.Contains(req.Args, "secret") {
					loggedIn.Store(c, true)
				}
				if _, ok := loggedIn.Load(c); ok {
					return scripted.Action{}
				} else if req.Verb() == "AUTH" {
					return scripted.Action{Refuse: "WRONGPASS no", Close: true}
				}
				return action
			}})
			defer s.Close()
			var network memnet.Network
			l, err := network.Listen("server")
			require.NoError(t, err)
			s.Serve(l)
			d := &Dialer{Options: redis.Options{DialFunc: network.Dial}}
			defer d.Close()
			dial(t, d, "server").do([]string{"AUTH secret", "GET a"}, "+OK", "$1 a")
		})
	}
}

func TestAddressIsProbedOnceAndOnlyForPlaintextLogin(t *testing.T) {
	t.Parallel()
	s := testserver.StartRedis(t, testserver.RedisOptions{Password: "secret", TLS: true, Unix: true})
	probes := func() string { // the server counts a PING before the login as rejected
		_, stats, _ := strings.Cut(s.Text("INFO", "commandstats"), "cmdstat_ping:")
		_, count, _ := strings.Cut(stats, "rejected_calls=")
		count, _, _ = strings.Cut(count, ",")
		return count
	}
	overTLS := (&tls.Dialer{Config: s.TLSConfig()}).DialContext
	for i, o := range []redis.Options{
		{Addr: s.TLSAddr(), TLS: s.TLSConfig()}, {Addr: s.TLSAddr(), DialFunc: overTLS}, {Network: "unix", Addr: s.UnixSocket()}, {Addr: s.Addr()},
	} {
		s.Text("CONFIG", "RESETSTAT")
		d := &Dialer{Options: o}
		defer d.Close()
		for db := range 3 {
			dial(t, d, "").do([]string{"AUTH secret", fmt.Sprint("SELECT ", db), "WATCH k"}, "+OK", "+OK", "+OK")
		}
		require.Equal(t, []string{"0", "0", "0", "1"}[i], probes(), o)
	}
}

// The configured address speaks plaintext, but the address discovered through it expects TLS.
func TestDiscoveredAddressesAreProbedToo(t *testing.T) {
	t.Parallel()
	secure := testserver.StartRedis(t, testserver.RedisOptions{TLS: true})
	sentinels := testserver.StartSentinel(t)
	node := testserver.StartRedis(t, testserver.RedisOptions{Cluster: true, Args: []string{"--cluster-announce-ip", "127.0.0.1"}})
	node.Text("ACL", "SETUSER", "ann", "on", ">secret", "+@all", "~*")
	for _, o := range []redis.Options{{Addrs: sentinels.Addrs()[:1], MasterName: testserver.PrimaryName}, {Addr: node.Addr()}} {
		o.Username = "ann"
		o.Password = "secret"
		o.Engine.MaxOutage = time.Second
		o.Map = func(string) string { return secure.TLSAddr() }
		d := &Dialer{Options: o, FindCluster: true}
		defer d.Close()
		wire := tap(d, new(net.Dialer).DialContext)
		eventually(t, "the announced address is dialed", func() bool {
			c := dial(t, d, "")
			_, _ = c.conn.Write(request("GET k"))
			_, err := c.read()
			return err != nil && strings.Contains(err.Error(), secure.TLSAddr())
		})
		require.NotContains(t, wire.to(secure.TLSAddr()), "secret")
	}
}
