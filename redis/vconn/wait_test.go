package vconn

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/cluster"
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/memnet"
	"github.com/fdengine/fullduplex/internal/testrig/relay"
	"github.com/fdengine/fullduplex/internal/testrig/scripted"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
	"github.com/fdengine/fullduplex/proto/resp"
	"github.com/fdengine/fullduplex/redis"
)

// On a connection other than the one that made the writes, WAIT could count a paused replica as up
// to date.
func TestWaitCoversTheClientsOwnWrites(t *testing.T) {
	t.Parallel()
	s, d := server(t, testserver.RedisOptions{Args: []string{"--repl-diskless-sync-delay", "0", "--repl-ping-replica-period", "1000"}})
	d.ErrorReplies = true
	host, port, _ := net.SplitHostPort(s.Addr())
	replica := testserver.StartRedis(t, testserver.RedisOptions{Args: []string{"--replicaof", host, port}})
	s.Text("ACL", "SETUSER", "keys", "on", ">pw", "+@all", "~*", "resetchannels")
	s.Text("ACL", "SETUSER", "narrow", "on", ">pw", "+@all", "~k", "resetchannels")
	c := dial(t, d, s.Addr())
	for _, between := range []string{"PING", "WATCH k", "UNWATCH", "SELECT 1", "AUTH keys pw"} {
		c.do([]string{"SET k 1", "WAIT 1 0"}, "+OK", ":1")
		replica.Stop()
		c.do([]string{"SET k 2"}, "+OK")
		c.ask(between)
		c.do([]string{"WAIT 1 20"}, ":0")
		dial(t, d, s.Addr()).do([]string{"SET k 3", "MULTI", "WAIT 1 0", "EXEC"}, "+OK", "+OK", "+QUEUED", "*1 :0")
		replica.Cont()
	}
	c.do([]string{"DBSIZE", "AUTH narrow pw"}, ":1", "+OK")
	require.Contains(t, c.ask("WAIT 1 0"), "-ERR WAIT cannot cover writes on a shared connection: NOPERM")

	c = dial(t, d, s.Addr())
	c.do([]string{"SET lost 1"}, "+OK")
	s.Kill9()
	s.Restart()
	require.Contains(t, c.ask("WAIT 1 0"), "-UNCERTAIN")
	c.requireClosed()
}

func TestWaitCoversWritesFromBeforeARenewal(t *testing.T) {
	t.Parallel()
	s, d := server(t, testserver.RedisOptions{})
	d.Options.MaxAge = 100 * time.Millisecond
	c := dial(t, d, s.Addr())
	dials := func() string {
		_, count, _ := strings.Cut(s.Text("INFO", "stats"), "total_connections_received:")
		return strings.Fields(count)[0]
	}
	c.do([]string{"DEL other"}, ":0")
	for before := dials(); dials() == before; {
		c.do([]string{"SET k 1"}, "+OK")
	}
	c.do([]string{"WAIT 0 0"}, ":0")
}

// A balancer sends new connections to another server, which has a replica but not the write.
func TestWaitConfirmsNothingOnAnotherServer(t *testing.T) {
	t.Parallel()
	first := testserver.StartRedis(t, testserver.RedisOptions{})
	second, _ := testserver.StartReplicated(t)
	for _, renew := range []bool{false, true} {
		balancer, err := relay.New(first.Addr())
		require.NoError(t, err)
		defer balancer.Close()
		d := &Dialer{ErrorReplies: true}
		defer d.Close()
		if renew {
			d.Options.MaxAge = 100 * time.Millisecond
		}
		c := dial(t, d, balancer.Addr())
		c.do([]string{"GET other", "SET k 1"}, "$-1", "+OK")
		balancer.SetBackend(second.Addr())
		for renew && c.ask("EXISTS k") == ":1" {
			time.Sleep(10 * time.Millisecond)
		}
		require.Contains(t, c.ask("WAIT 1 0"), "-UNCERTAIN", "renew: %v", renew)
	}
}

func TestWaitKnowsTheServerOfEachKindOfWrite(t *testing.T) {
	t.Parallel()
	first, second := testserver.StartRedis(t, testserver.RedisOptions{}), testserver.StartRedis(t, testserver.RedisOptions{})
	for name, commands := range map[string][]string{
		"behind a read":                     {"SET k 1"},
		"a transaction that ends in a read": {"MULTI", "SET k 1", "GET k", "EXEC"},
	} {
		t.Run(name, func(t *testing.T) {
			balancer := relay.Start(t, first.Addr(), relay.Options{})
			d := &Dialer{ErrorReplies: true}
			defer d.Close()
			c := dial(t, d, balancer.Addr())
			c.do([]string{"GET other"}, "$-1")
			conn := c.conn.(*Conn)
			eventually(t, "the fast path is open", func() bool {
				conn.mu.Lock()
				defer conn.mu.Unlock()
				return conn.express.open
			})
			for _, command := range commands {
				require.NotRegexp(t, "^-", c.ask(command))
			}

			balancer.SetBackend(second.Addr())
			balancer.Each(func(l *relay.Link) { l.Cut() })
			c.do([]string{"GET k"}, "$-1")
			require.Contains(t, c.ask("WAIT 1 1"), "-UNCERTAIN")
		})
	}
}

// The write runs on a dedicated connection to one server, but WAIT would get a connection to the
// other server.
func TestWaitDoesNotConfirmDedicatedWriteToAnotherServer(t *testing.T) {
	t.Parallel()
	usual, _ := testserver.StartReplicated(t)
	other, d := server(t, testserver.RedisOptions{})
	d.ErrorReplies = true
	balancer, err := relay.New(usual.Addr())
	require.NoError(t, err)
	defer balancer.Close()
	c := dial(t, d, balancer.Addr())
	c.do([]string{"GET k"}, "$-1")
	balancer.SetBackend(other.Addr())
	c.do([]string{"WATCH k", "MULTI", "SET k 1", "EXEC"}, "+OK", "+OK", "+QUEUED", "*1 +OK")
	dial(t, d, balancer.Addr()).do([]string{"WATCH z"}, "+OK") // occupies the dedicated connection that made the write
	balancer.SetBackend(usual.Addr())
	require.Contains(t, c.ask("WAIT 1 0"), "-UNCERTAIN")
}

// proxied returns a client whose connection comes from DialFor, as in a proxy.
func proxied(t *testing.T, d *Dialer, peer Peer) *client {
	conn := d.DialFor(peer)
	t.Cleanup(func() { _ = conn.Close() })
	return &client{t: t, conn: conn, scan: resp.NewScanner(resp.Limits{})}
}

func TestAReconnectAffectsOnlyUnconfirmedWrites(t *testing.T) {
	t.Parallel()
	s, replica := testserver.StartReplicated(t)
	d := new(Dialer)
	d.Options.Addr = s.Addr()
	defer d.Close()
	reconnect := func() {
		s.Text("CLIENT", "KILL", "TYPE", "normal")
		awaitDisconnected(t, d)
	}
	c := proxied(t, d, Peer{})
	c.do([]string{"SET k 1", "WAIT 1 0"}, "+OK", ":1")
	reconnect()
	c.do([]string{"SET k 2", "WAIT 1 0"}, "+OK", ":1")
	replica.Stop()
	for _, wait := range []string{"WAIT 1 20", "WAIT 0 0"} {
		c = proxied(t, d, Peer{})
		c.do([]string{"SET k 3", wait}, "+OK", ":0")
		reconnect()
		require.Contains(t, c.ask("WAIT 1 20"), "-UNCERTAIN", "a bare disconnect would make a library resend it")
		c.requireClosed()
	}
}

func TestWaitOnANewConnectionCoversEarlierWrites(t *testing.T) {
	t.Parallel()
	s, replica := testserver.StartReplicated(t)
	s.Text("ACL", "SETUSER", "reader", "on", ">pw", "+@all", "-@write", "~*", "resetchannels")
	d := new(Dialer)
	defer d.Close()
	dial(t, d, s.Addr()).do([]string{"SET k 1", "WAIT 1 0"}, "+OK", ":1")
	dial(t, d, s.Addr()).do([]string{"AUTH reader pw", "WAIT 1 0"}, "+OK", ":1")
	replica.Stop()
	dial(t, d, s.Addr()).do([]string{"SET k 2"}, "+OK")
	dial(t, d, s.Addr()).do([]string{"MULTI", "WAIT 1 20", "EXEC"}, "+OK", "+QUEUED", "*1 :0")
	dial(t, d, s.Addr()).do([]string{"WAIT 1 20"}, ":0")
	replica.Cont()
	dial(t, d, s.Addr()).do([]string{"WAIT 1 0"}, ":1")
}

// The write may have been lost with the server. A different server could still confirm a resent
// WAIT.
func TestWaitThatLosesItsServerIsNotResent(t *testing.T) {
	t.Parallel()
	s, d := server(t, testserver.RedisOptions{})
	d.Options.Addr = s.Addr()
	inProcess, remote := dial(t, d, ""), proxied(t, d, Peer{})
	for _, c := range []*client{inProcess, remote} {
		c.do([]string{"SET k 1", "WAIT 1 0"}, "+OK")
	}
	awaitBlocked(t, s, 2)
	s.Kill9()
	_, err := inProcess.read()
	require.ErrorIs(t, err, fdengine.ErrMaybeExecuted)
	require.False(t, libraryWouldResend(err), err)
	require.Contains(t, remote.reply(), "-UNCERTAIN")
	remote.requireClosed()
}

func TestClusterWaitForMoreReplicasCoversEarlierWrites(t *testing.T) {
	t.Parallel()
	nodes := testserver.StartCluster(t, "--cluster-node-timeout", "60000")
	d := &Dialer{FindCluster: true}
	defer d.Close()
	first, second := nodes.Master(int(cluster.Slot([]byte("a")))), nodes.Master(int(cluster.Slot([]byte("b"))))
	require.NotSame(t, first, second)
	c := dial(t, d, first.Addr())
	c.do([]string{"SET a 1", "WAIT 1 0"}, "+OK", ":1")
	c.do([]string{"SET a 2", "HELLO 3"}, "+OK")
	c.reply()
	c.do([]string{"WAIT 1 0"}, ":1") // also covers the write on the shared connection used before HELLO
	nodes.Replica(first).Stop()
	c.do([]string{"SET b 1", "WAIT 1 0"}, "+OK", ":1")
	c.do([]string{"SET b 2", "WAIT 2 100"}, "+OK", ":0")
	dial(t, d, first.Addr()).do([]string{"WAIT 1 20"}, ":0")
	first.Stop()
	dial(t, d, second.Addr()).do([]string{"WAIT 1 20"}, ":0")
}

// dialRoundRobin makes d dial addrs in round-robin order, like a DNS name with several addresses.
func dialRoundRobin(d *Dialer, dial dialFunc, addrs ...string) {
	var dials atomic.Int64
	d.Options.DialFunc = func(ctx context.Context, network, _ string) (net.Conn, error) {
		return dial(ctx, network, addrs[int(dials.Add(1))%len(addrs)])
	}
}

func TestWaitWorksBehindTwoAddressesOfOneServer(t *testing.T) {
	t.Parallel()
	s, _ := testserver.StartReplicated(t)
	s.Text("ACL", "SETUSER", "noinfo", "on", ">pw", "+@all", "-info", "~*", "allchannels")
	var fronts []string
	for range 2 {
		front, err := relay.New(s.Addr())
		require.NoError(t, err)
		defer front.Close()
		fronts = append(fronts, front.Addr())
	}
	for _, login := range [][2]string{{}, {"noinfo", "pw"}} {
		d := new(Dialer)
		d.Options.Username, d.Options.Password = login[0], login[1]
		defer d.Close()
		dialRoundRobin(d, new(net.Dialer).DialContext, fronts...)
		c := dial(t, d, "balancer:6379")
		c.do([]string{"GET none", "SET k 1", "WAIT 1 0"}, "$-1", "+OK", ":1")
		c.do([]string{"WATCH k", "MULTI", "SET k 2", "EXEC", "WAIT 1 0"}, "+OK", "+OK", "+QUEUED", "*1 +OK", ":1")
	}
}

// Servers in containers, or behind local tunnels, often report the same address for themselves.
func TestWaitDistinguishesServersWithEqualLocalAddresses(t *testing.T) {
	for _, renew := range []bool{false, true} {
		for runID, want := range map[string]string{"first": ":1", "second": "-UNCERTAIN"} {
			synctest.Test(t, func(t *testing.T) {
				var network memnet.Network
				for addr, runID := range map[string]string{"a": "first", "b": runID} {
					handshake := scripted.DefaultHandshake()
					handshake["CLIENT"] = string(scripted.AppendBulk(nil, "addr=10.0.0.1:1 laddr=172.17.0.2:6379"))
					handshake["INFO"] = string(scripted.AppendBulk(nil, "# Server\r\nrun_id:"+runID+"\r\n"))
					handshake["WAIT"] = ":1\r\n"
					s := scripted.New(scripted.Options{Handshake: handshake})
					defer s.Close()
					l, err := network.Listen(addr)
					require.NoError(t, err)
					s.Serve(l)
				}
				d := &Dialer{ErrorReplies: true, Options: redis.Options{MaxAge: time.Minute}}
				defer d.Close()
				dialRoundRobin(d, network.Dial, "a", "b")
				c := dial(t, d, "balancer:6379")
				// After a planned reconnect, the round robin sends WAIT to the server of the first
				// write.
				c.do([]string{"SET k 1"}, "$1 k")
				if renew {
					time.Sleep(90 * time.Second)
					c.do([]string{"SET k 2"}, "$1 k")
				}
				require.Contains(t, c.ask("WAIT 1 0"), want, "renew: %v", renew)
			})
		}
	}
}

// tunneledConn has the remote address of a gateway, whichever server it reaches.
type tunneledConn struct{ net.Conn }

func (tunneledConn) RemoteAddr() net.Addr { return addr{"tcp", "gateway:1"} }

func TestClusterWaitSkipsNoMasterBehindAGateway(t *testing.T) {
	t.Parallel()
	nodes := testserver.StartCluster(t, "--cluster-node-timeout", "60000")
	d := &Dialer{FindCluster: true, ErrorReplies: true}
	defer d.Close()
	d.Options.DialFunc = func(ctx context.Context, network, addr string) (net.Conn, error) {
		conn, err := new(net.Dialer).DialContext(ctx, network, addr)
		if err != nil {
			return nil, err
		}
		return tunneledConn{conn}, nil
	}
	behind, healthy := nodes.Master(int(cluster.Slot([]byte("a")))), nodes.Master(int(cluster.Slot([]byte("b"))))
	require.NotSame(t, behind, healthy)
	c := dial(t, d, behind.Addr())
	c.do([]string{"DBSIZE"}, ":0")
	healthy.Text("CLIENT", "KILL", "TYPE", "normal") // after the reconnect, the gateway's latest connection leads to this master
	c.do([]string{"GET b"}, "$-1")
	nodes.Replica(behind).Stop()
	c.do([]string{"SET b 1", "SET a 1"}, "+OK", "+OK")
	require.Regexp(t, "^(:0|-UNCERTAIN)", c.ask("WAIT 1 1000"))
}

// Writes can be confirmed after a change of database only while their shared connection stays open.
func TestWaitFailsOnceTheWritesConnectionIsEvicted(t *testing.T) {
	t.Parallel()
	s, d := server(t, testserver.RedisOptions{})
	d.ErrorReplies = true
	c := dial(t, d, s.Addr())
	c.do([]string{"INCR n"}, ":1")
	for db := 1; db <= maxUnused; db++ {
		c.do([]string{fmt.Sprint("SELECT ", db), "INCR n", "WAIT 0 0"}, "+OK", ":1", ":0")
	}
	c.do([]string{fmt.Sprint("SELECT ", maxUnused+1), "INCR n"}, "+OK", ":1")
	require.Contains(t, c.ask("WAIT 0 0"), "-UNCERTAIN")
}

// A dedicated connection belongs to the session in which it was borrowed, also after a SELECT.
func TestWaitCoversWritesOnALinkThatChangedItsSession(t *testing.T) {
	t.Parallel()
	s, d := server(t, testserver.RedisOptions{})
	d.ErrorReplies = true
	c := dial(t, d, s.Addr())
	c.do([]string{"WATCH k", "SELECT 1", "INCR n", "WAIT 0 0"}, "+OK", "+OK", ":1", ":0")
	c.do([]string{"UNWATCH", "GET n"}, "+OK", "$1 1")
	d.mu.Lock()
	backends := slices.Collect(maps.Values(d.mu.backends))
	d.mu.Unlock()
	for _, b := range backends {
		b.expire() // as after spareTime
	}
	c.do([]string{"WAIT 0 0"}, ":0")
}

// cutShared closes the shared connection to s, as the server's idle timeout would, and waits until d
// has noticed. It spares the connection on which a client has just watched the key "a".
func cutShared(t *testing.T, s *testserver.Redis, d *Dialer) {
	t.Helper()
	engine := d.backends()[0].client.MasterOf([]byte("a")).Engine()
	sessions := engine.Stats().Sessions
	for line := range strings.Lines(s.Text("CLIENT", "LIST", "TYPE", "normal")) {
		if !strings.Contains(line, " cmd=watch ") && !strings.Contains(line, " cmd=client") {
			s.Text("CLIENT", "KILL", "ID", strings.TrimPrefix(strings.Fields(line)[0], "id="))
		}
	}
	eventually(t, "the shared connection is closed", func() bool {
		stats := engine.Stats()
		return stats.State != running || stats.Sessions != sessions
	})
}

// A shared connection that is opened only after a write on a dedicated connection may reach a
// server that has restarted in between.
func TestWaitAfterALinkWroteWithoutASharedConnection(t *testing.T) {
	t.Parallel()
	for _, name := range []string{"one server", "another database", "cluster"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			var s *testserver.Redis
			if name == "cluster" {
				s = testserver.StartCluster(t, "--cluster-node-timeout", "60000").Master(int(cluster.Slot([]byte("a"))))
			} else {
				s = testserver.StartRedis(t, testserver.RedisOptions{})
			}
			for _, restart := range []bool{false, true} {
				d := &Dialer{FindCluster: name == "cluster", ErrorReplies: true}
				d.Options.DialTimeout = time.Minute
				defer d.Close()
				c := dial(t, d, s.Addr())
				c.do([]string{"WATCH a"}, "+OK")
				cutShared(t, s, d)
				if name == "another database" {
					c.do([]string{"SELECT 1"}, "+OK")
				}
				c.do([]string{"MULTI", "SET a 1", "EXEC"}, "+OK", "+QUEUED", "*1 +OK")
				want := "^:[01]$"
				if restart {
					s.Kill9()
					s.Restart()
					want = "^-UNCERTAIN"
				}
				require.Regexp(t, want, c.ask("WAIT 0 0"))
			}
		})
	}
}

// refuseDials makes the dials of d fail while the result is true, as at the server's maxclients.
func refuseDials(d *Dialer) *atomic.Bool {
	var full atomic.Bool
	d.Options.DialFunc = func(ctx context.Context, network, addr string) (net.Conn, error) {
		if full.Load() {
			return nil, errors.New("connection refused")
		}
		return new(net.Dialer).DialContext(ctx, network, addr)
	}
	return &full
}

func TestALinkWritesWhenNoSharedConnectionCanBeOpened(t *testing.T) {
	t.Parallel()
	s, d := server(t, testserver.RedisOptions{})
	d.ErrorReplies, d.Options.Engine.MaxOutage = true, time.Hour
	full := refuseDials(d)
	c := dial(t, d, s.Addr())
	c.do([]string{"WATCH a"}, "+OK")
	full.Store(true)
	cutShared(t, s, d)
	c.do([]string{"MULTI", "SET a 1", "EXEC"}, "+OK", "+QUEUED", "*1 +OK")
	full.Store(false)
	require.Contains(t, c.ask("WAIT 0 0"), "-UNCERTAIN")
}

// An idle engine remembers its last failed dial, also when the server accepts connections again.
func TestWaitCoversALinksWriteAfterAnOutageHasEnded(t *testing.T) {
	t.Parallel()
	s, d := server(t, testserver.RedisOptions{})
	d.ErrorReplies, d.Options.DialTimeout = true, time.Minute
	full := refuseDials(d)
	c := dial(t, d, s.Addr())
	c.do([]string{"WATCH a"}, "+OK")
	full.Store(true)
	cutShared(t, s, d)
	ping := single("PING")
	ping.spec.FailFast = true
	require.ErrorIs(t, d.backends()[0].client.Do(t.Context(), ping), fdengine.ErrUnavailable)
	full.Store(false)
	c.do([]string{"MULTI", "SET a 1", "EXEC", "WAIT 0 0"}, "+OK", "+QUEUED", "*1 +OK", ":0")
}

// A transaction runs where its keys are watched, which need not be the owner of their slot.
func TestClusterWaitCoversATransactionOnAnImportingMaster(t *testing.T) {
	t.Parallel()
	nodes := testserver.StartCluster(t, "--cluster-node-timeout", "60000")
	d := &Dialer{FindCluster: true}
	defer d.Close()
	slot := int(cluster.Slot([]byte("a")))
	from, to := nodes.Master(slot), nodes.Master(int(cluster.Slot([]byte("b"))))
	to.Text("CLUSTER", "SETSLOT", fmt.Sprint(slot), "IMPORTING", from.Text("CLUSTER", "MYID"))
	from.Text("CLUSTER", "SETSLOT", fmt.Sprint(slot), "MIGRATING", to.Text("CLUSTER", "MYID"))
	c := dial(t, d, from.Addr())
	c.do([]string{"WATCH a", "WAIT 1 0"}, "+OK", ":1")
	nodes.Replica(to).Stop()
	c.do([]string{"MULTI", "SET a 1", "EXEC", "WAIT 1 1000"}, "+OK", "+QUEUED", "*1 +OK", ":0")
}
