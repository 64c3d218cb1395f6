package vconn

import (
	"bytes"
	"context"
	"regexp"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/relay"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
	"github.com/fdengine/fullduplex/redis"
)

// balancerOfTwins returns a relay to first, through which second reports the local address of
// first, as servers in containers do.
func balancerOfTwins(t *testing.T, first, second *testserver.Redis) *relay.Relay {
	own, borrowed := []byte("laddr="+second.Addr()), []byte("laddr="+first.Addr())
	require.Len(t, own, len(borrowed))
	return relay.Start(t, first.Addr(), relay.Options{OnLink: func(l *relay.Link) {
		l.SetFilter(relay.Replies, func(_ context.Context, data []byte) []byte { return bytes.ReplaceAll(data, own, borrowed) })
	}})
}

// The second server has a replica, but not the write.
func TestWaitDistinguishesServersWithEqualAddresses(t *testing.T) {
	t.Parallel()
	first := testserver.StartRedis(t, testserver.RedisOptions{})
	second, _ := testserver.StartReplicated(t)
	for name, rights := range map[string][]string{
		"all rights": nil, "no CLIENT": {"-client"},
		"no INFO": {"-info"}, "no INFO or keys": {"-info", "resetkeys", "~k", "~other"}, "no INFO or channels": {"-info", "resetchannels"},
	} {
		for _, s := range []*testserver.Redis{first, second} {
			s.Text(append([]string{"ACL", "SETUSER", "app", "reset", "on", ">pw", "~*", "&*", "+@all"}, rights...)...)
		}
		for _, renew := range []bool{false, true} {
			balancer := balancerOfTwins(t, first, second)
			d := &Dialer{ErrorReplies: true}
			defer d.Close()
			d.Options.Username, d.Options.Password = "app", "pw"
			if renew {
				d.Options.MaxAge = 100 * time.Millisecond
			}
			c := dial(t, d, balancer.Addr())
			c.do([]string{"GET other", "SET k 1"}, "$-1", "+OK")
			balancer.SetBackend(second.Addr())
			for renew && c.ask("EXISTS k") == ":1" {
				time.Sleep(10 * time.Millisecond)
			}
			require.Contains(t, c.ask("WAIT 1 0"), "-UNCERTAIN", "%s, renew: %v", name, renew)
			require.Zero(t, second.Int("EXISTS", "k"))
		}
	}
}

// An idle dedicated connection to the former server fails one WAIT at most.
func TestWaitRecoversOnceTheSharedConnectionHasFollowed(t *testing.T) {
	t.Parallel()
	first, d := server(t, testserver.RedisOptions{})
	second, _ := testserver.StartReplicated(t)
	d.ErrorReplies, d.Options.IdleTimeout = true, time.Hour
	balancer := balancerOfTwins(t, first, second)
	dial(t, d, balancer.Addr()).do([]string{"SET k 1", "WAIT 0 0"}, "+OK", ":0")
	balancer.SetBackend(second.Addr())
	balancer.Each(func(*relay.Link) {})[0].Cut()
	awaitDisconnected(t, d)
	c := dial(t, d, balancer.Addr())
	c.do([]string{"GET k", "SET k 2"}, "$-1", "+OK")
	require.Contains(t, c.ask("WAIT 1 0"), "-UNCERTAIN")
	dial(t, d, balancer.Addr()).do([]string{"SET k 3", "WAIT 1 0"}, "+OK", ":1")
}

func TestDeniedInfoIsNotRepeatedForEachDial(t *testing.T) {
	t.Parallel()
	s, d := server(t, testserver.RedisOptions{})
	s.Text("ACL", "SETUSER", "app", "on", ">pw", "~*", "&*", "+@all", "-info")
	d.Options.Username, d.Options.Password = "app", "pw"
	for range 3 {
		dial(t, d, s.Addr()).do([]string{"WATCH k", "SET k 1", "WAIT 0 0"}, "+OK", "+OK", ":0")
	}
	_, info, _ := strings.Cut(s.Text("INFO", "commandstats"), "cmdstat_info:")
	info, _, _ = strings.Cut(info, "\n")
	require.Contains(t, info, "rejected_calls=1,")
}

// blockOnTwins blocks a client of d on a server behind a balancer, and then moves the shared
// connection to a second server. There a bystander with the same client id is blocked.
func blockOnTwins(t *testing.T, first *testserver.Redis, d *Dialer) (c *client, id, addr string, second *testserver.Redis) {
	second = testserver.StartRedis(t, testserver.RedisOptions{})
	balancer := balancerOfTwins(t, first, second)
	for first.Int("CLIENT", "ID") < second.Int("CLIENT", "ID") {
		dialDirect(t, first).ask("PING")
	}
	for range 3 {
		dialDirect(t, first).ask("PING")
	}
	c = dial(t, d, balancer.Addr())
	id = c.ask("CLIENT ID")[1:]
	c.send("BLPOP list 0")
	awaitBlocked(t, first, 1)
	realID := regexp.MustCompile(`(?m)^id=(\d+) .* flags=b `).FindStringSubmatch(first.Text("CLIENT", "LIST"))[1]
	want, err := strconv.Atoi(realID)
	require.NoError(t, err)
	for got := 0; got != want; {
		bystander := dialDirect(t, second)
		got, _ = strconv.Atoi(bystander.ask("CLIENT ID")[1:])
		require.LessOrEqual(t, got, want)
		if got == want {
			bystander.send("BLPOP list 0")
		}
	}
	awaitBlocked(t, second, 1)
	balancer.SetBackend(second.Addr())
	balancer.Each(func(*relay.Link) {})[0].Cut()
	awaitDisconnected(t, d)
	dial(t, d, balancer.Addr()).do([]string{"GET k"}, "$-1")
	return c, id, balancer.Addr(), second
}

// A client id is valid only on the server that issued it.
func TestUnblockSparesAClientOfAnotherServer(t *testing.T) {
	t.Parallel()
	for _, cause := range []string{"shutdown", "CLIENT UNBLOCK", "renewal"} {
		t.Run(cause, func(t *testing.T) {
			t.Parallel()
			first, d := server(t, testserver.RedisOptions{})
			var password atomic.Value
			password.Store("first") // a server without a password takes any
			d.Options.Login = func(context.Context) (redis.Login, error) {
				return redis.Login{Username: "default", Password: password.Load().(string), RenewAt: time.Now().Add(100 * time.Millisecond)}, nil
			}
			c, id, addr, second := blockOnTwins(t, first, d)
			switch cause {
			case "shutdown":
				require.NoError(t, d.Shutdown(t.Context()))
				c.requireClosed()
			case "CLIENT UNBLOCK":
				dial(t, d, addr).do([]string{"CLIENT UNBLOCK " + id}, ":0")
			case "renewal":
				second.Text("CONFIG", "RESETSTAT")
				password.Store("second")
				manyPings := regexp.MustCompile(`cmdstat_ping:calls=\d\d`)
				eventually(t, "repeated checks, or the unblocking", func() bool {
					stats := second.Text("INFO", "commandstats")
					return manyPings.MatchString(stats) || strings.Contains(stats, "unblock")
				})
			}
			require.Contains(t, second.Text("INFO", "clients"), "blocked_clients:1\r")
		})
	}
}
