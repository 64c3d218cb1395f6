package vconn

import (
	"context"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/testserver"
	"github.com/fdengine/fullduplex/redis"
)

// withLogin starts a server whose dialer logs in as the user "old". change switches it to the user
// "new", and waits until only the given number of connections still have the old login.
func withLogin(t *testing.T, rights ...string) (s *testserver.Redis, d *Dialer, change func(remaining int)) {
	s, d = server(t, testserver.RedisOptions{})
	var user atomic.Value
	for _, name := range []string{"new", "old"} {
		s.Text(append([]string{"ACL", "SETUSER", name, "on", ">pw", "~*", "&*", "+@all"}, rights...)...)
		user.Store(name)
	}
	d.Options.Login = func(context.Context) (redis.Login, error) {
		return redis.Login{Username: user.Load().(string), Password: "pw", RenewAt: time.Now().Add(100 * time.Millisecond)}, nil
	}
	return s, d, func(remaining int) {
		user.Store("new")
		eventually(t, "the renewal", func() bool {
			list := s.Text("CLIENT", "LIST")
			return strings.Contains(list, "user=new") && strings.Count(list, "user=old") == remaining
		})
	}
}

func TestWatchSurvivesARenewal(t *testing.T) {
	t.Parallel()
	s, d, change := withLogin(t)
	c := dial(t, d, s.Addr())
	require.Equal(t, "+OK", c.ask("WATCH", "k"))
	c.send("BLPOP list 0")
	awaitBlocked(t, s, 1)
	change(0)
	s.Int("RPUSH", "list", "job")
	require.Contains(t, c.reply(), "job")
	s.Text("SET", "k", "changed")
	c.do([]string{"MULTI", "SET k mine", "EXEC"}, "+OK", "+QUEUED", "*-1")
}

func TestXReadKeepsItsPositionInARenewal(t *testing.T) {
	t.Parallel()
	s, d, change := withLogin(t)
	d.renewalTimeout = time.Minute // without the stream's position in time, there is no renewal
	s.Text("XADD", "k", "1-1", "f", "before")
	var blocked atomic.Bool
	d.Options.OnConnect = func(context.Context, *redis.Conn) error {
		if blocked.Load() && !strings.Contains(s.Text("CLIENT", "LIST"), "flags=b") {
			_, _ = s.Do("XADD", "k", "2-1", "f", "during") // a second XADD is refused
		}
		return nil
	}
	c := dial(t, d, s.Addr())
	c.send("XREAD BLOCK 0 STREAMS k $")
	awaitBlocked(t, s, 1)
	blocked.Store(true)
	change(0)
	got := c.reply()
	require.Contains(t, got, "during")
	require.NotContains(t, got, "before")
}

func TestBlockedClientIsLeftAloneIfUnblockIsDenied(t *testing.T) {
	t.Parallel()
	testserver.NeedVersion(t, 7, 0)
	s, d, change := withLogin(t, "-client|unblock")
	c := dial(t, d, s.Addr())
	c.send("BLPOP list 0")
	awaitBlocked(t, s, 1)
	change(1)
	eventually(t, "the refusal", func() bool { return strings.Contains(s.Text("INFO", "errorstats"), "NOPERM") })
	s.Int("RPUSH", "list", "job")
	require.Contains(t, c.reply(), "job")
}

func TestRenewalKeepsAClientsOwnLogin(t *testing.T) {
	t.Parallel()
	testserver.NeedVersion(t, 7, 0)
	for name, commands := range map[string][]string{"AUTH": {"AUTH own pw"}, "AUTH in MULTI": {"MULTI", "AUTH own pw", "EXEC"}} {
		t.Run(name, func(t *testing.T) {
			s, d, change := withLogin(t)
			s.Text("ACL", "SETUSER", "own", "on", ">pw", "~*", "+@all")
			c, other := dial(t, d, s.Addr()), dial(t, d, s.Addr())
			for _, held := range []*client{c, other} {
				require.Equal(t, "+OK", held.ask("CLIENT", "NO-EVICT", "on"))
			}
			for _, command := range commands {
				c.ask(strings.Fields(command)...)
			}
			change(0)
			time.Sleep(100 * time.Millisecond) // longer than the spread of the renewal
			require.Equal(t, bulk("own"), c.ask("ACL", "WHOAMI"))
			require.Equal(t, bulk("new"), other.ask("ACL", "WHOAMI"))
		})
	}
}

func TestUntrustedClientDoesNotGetTheLogin(t *testing.T) {
	t.Parallel()
	s, d, _ := withLogin(t)
	d.Options.Addr = s.Addr()
	c, err := redis.New(redis.Options{Addr: "proxy:1", Username: "new", Password: "wrong", DialFunc: dialAs(d, Peer{})})
	require.NoError(t, err)
	defer c.Close()
	require.ErrorContains(t, c.Ping(t.Context()), "WRONGPASS")
	anonymous, err := redis.New(redis.Options{Addr: "proxy:1", DialFunc: dialAs(d, Peer{})})
	require.NoError(t, err)
	defer anonymous.Close()
	require.ErrorContains(t, anonymous.Ping(t.Context()), "NOAUTH")
}

func dialAs(d *Dialer, peer Peer) func(context.Context, string, string) (net.Conn, error) {
	return func(context.Context, string, string) (net.Conn, error) { return d.DialFor(peer), nil }
}
