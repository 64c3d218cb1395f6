package redis

import (
	"context"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/relay"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
)

// asApp gives the user "app" the given rights on each server, and returns o with its login.
func asApp(o Options, rights string, servers ...*testserver.Redis) Options {
	for _, s := range servers {
		s.Text(strings.Fields("ACL SETUSER app on >secret ~* &* +@all " + rights)...)
	}
	o.Username, o.Password = "app", "secret"
	return o
}

// One of two primaries may have been deposed, so only AnyPrimary lets a new client choose.
func TestNewClientRefusesATieOfPrimaries(t *testing.T) {
	topologyTest(t)
	for _, rights := range []string{"", "-info", "-@dangerous"} {
		t.Run(rights, func(t *testing.T) {
			t.Parallel()
			a, b := standaloneServer(t), standaloneServer(t)
			parsed, err := ParseURL("redis://" + a.Addr() + "," + b.Addr())
			require.NoError(t, err)
			o := asApp(parsed, rights, a, b)

			// A server that answers late is left out, so ask until both have answered in time.
			pollUntil(t, func() bool {
				err = connect(t, o).Do(bg, Get("k").FailFast())
				return err != nil
			})
			require.ErrorIs(t, err, fdengine.ErrNotSent)
			require.ErrorContains(t, err, "AnyPrimary (any_primary=true in a URL)")

			parsed, err = ParseURL("redis://" + a.Addr() + "," + b.Addr() + "?any_primary=true")
			require.NoError(t, err)
			do(t, connect(t, asApp(parsed, rights)), Incr("k"))
			require.Equal(t, 1, a.Int("EXISTS", "k")+b.Int("EXISTS", "k"))
		})
	}
}

// A second primary is no reason to leave the one in use, and a second address of one server is no rival.
func TestKnownPrimaryHasNoRival(t *testing.T) {
	topologyTest(t)
	primary, replica := replicatedPair(t)
	alias := relay.Start(t, primary.Addr(), relay.Options{})
	twoNames := Options{Addrs: []string{primary.Addr(), alias.Addr()}}
	do(t, connect(t, twoNames), Incr("k"))
	do(t, connect(t, asApp(twoNames, "-role", primary, replica)), Get("k").FailFast())

	o := Options{Addrs: []string{replica.Addr(), primary.Addr()}}
	clients := []*Client{connect(t, o), connect(t, asApp(o, "-@dangerous", primary, replica))}
	for _, c := range clients {
		do(t, c, Incr("k"))
	}

	replica.Text("REPLICAOF", "NO", "ONE")
	primary.Int("CLIENT", "KILL", "TYPE", "normal")
	for _, c := range clients {
		do(t, c, Get("k"))
		do(t, c, Incr("k"))
	}
	require.Equal(t, 5, primary.Int("GET", "k"))
}

// sentinelOf starts a Sentinel that names primary in the given epoch. more is added to its configuration.
func sentinelOf(t *testing.T, primary *testserver.Redis, epoch int, more ...string) *testserver.Redis {
	config := filepath.Join(t.TempDir(), "sentinel.conf")
	text := fmt.Sprintf("sentinel monitor m %s 2\nsentinel config-epoch m %d\n%s\n", strings.Replace(primary.Addr(), ":", " ", 1), epoch, strings.Join(more, "\n"))
	require.NoError(t, os.WriteFile(config, []byte(text), 0o600))
	return testserver.StartRedis(t, testserver.RedisOptions{Config: config, Args: []string{"--sentinel"}})
}

// monitorAnew points a Sentinel at primary, which sets its epoch to 0.
func monitorAnew(sentinel, primary *testserver.Redis) {
	host, port, _ := net.SplitHostPort(primary.Addr())
	sentinel.Text("SENTINEL", "REMOVE", "m")
	sentinel.Text("SENTINEL", "MONITOR", "m", host, port, "2")
}

// Only an operator lowers the epoch of a running Sentinel, so the client follows although its primary is well.
func TestSentinelThatWasResetIsFollowed(t *testing.T) {
	topologyTest(t)
	a, b := standaloneServer(t), standaloneServer(t)
	sentinel := sentinelOf(t, a, 7)
	c := connect(t, Options{Addrs: []string{sentinel.Addr()}, MasterName: "m"})
	do(t, c, Get("k"))

	monitorAnew(sentinel, b)
	b.Text("SET", "k", "b")
	pollUntil(t, func() bool { // for less than the minute after which any lower epoch is believed
		c.node.finder.Refresh()
		value, _ := c.Get(bg, "k")
		return value == "b"
	})
}

// A client that may not subscribe to a Sentinel's events asks it for the master on that connection.
func TestClientWithoutSentinelEventsPolls(t *testing.T) {
	topologyTest(t)
	a, b := standaloneServer(t), standaloneServer(t)
	sentinel := sentinelOf(t, a, 0, "user app on >secret +@all -subscribe")
	c := connect(t, Options{Addrs: []string{sentinel.Addr()}, MasterName: "m", SentinelUsername: "app", SentinelPassword: "secret"})
	do(t, c, Get("k"))

	pollUntil(t, func() bool {
		for line := range strings.Lines(sentinel.Text("CLIENT", "LIST")) {
			lasting := !strings.Contains(line, " age=0 ") && !strings.Contains(line, " age=1 ")
			if lasting && strings.Contains(line, "user=app") && strings.Contains(line, "cmd=sentinel") {
				return true
			}
		}
		return false
	})

	monitorAnew(sentinel, b)
	b.Text("SET", "k", "b")
	pollUntil(t, func() bool {
		value, _ := c.Get(bg, "k")
		return value == "b"
	})
}

// HELLO shows a replica to a user who may not send ROLE.
func TestUserWithoutROLEDoesNotPublishOnAReplica(t *testing.T) {
	topologyTest(t)
	primary, replica := replicatedPair(t)
	sentinel := sentinelOf(t, replica, 1)

	for _, protocol := range []int{2, 3} {
		o := asApp(Options{Addrs: []string{sentinel.Addr()}, MasterName: "m", Protocol: protocol}, "-@dangerous", primary, replica)
		ctx, cancel := context.WithTimeout(bg, time.Minute)
		err := connect(t, o).Do(ctx, Publish("news", "lost").FailFast())
		cancel()
		require.ErrorContains(t, err, "this server is a replica")
	}
	require.NotContains(t, replica.Text("INFO", "commandstats"), "cmdstat_publish")
}
