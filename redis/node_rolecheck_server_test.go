package redis

import (
	"context"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
)

// opaqueCommand is a user-defined command with an Opaque spec: an error reply does not prove that
// it did not run.
type opaqueCommand struct{ fdengine.Command }

func (opaqueCommand) Spec() fdengine.Spec { return fdengine.Spec{Opaque: true} }

// A READONLY error that could have come from a script is returned to the caller. It must also
// trigger a role check, or a client that sends only scripts would stay on the replica.
func TestAnAmbiguousRefusalTriggersARoleCheck(t *testing.T) {
	t.Parallel()
	a, b := standaloneServer(t), standaloneServer(t)
	assignRoles(t, a, b)
	incr := NewScript("return redis.call('INCR', KEYS[1])")
	writes := map[string]func(c *Client, key string) error{
		"RunScript": func(c *Client, key string) error { _, err := c.RunScript(bg, incr, []string{key}); return err },
		"EXEC":      func(c *Client, key string) error { return c.Do(bg, NewTx(incr.Eval([]string{key}))) },
		"lent": func(c *Client, key string) error {
			return c.Watch(bg, func(conn *Conn) error { return conn.Do(bg, NewTx(incr.Eval([]string{key}))) })
		},
		"opaque": func(c *Client, key string) error { return c.Do(bg, opaqueCommand{Incr(key)}) },
	}
	if a.Has("FCALL") {
		a.Text("FUNCTION", "LOAD", "#!lua name=l\nredis.register_function('incr', function(k) return redis.call('INCR', k[1]) end)")
		writes["batch"] = func(c *Client, key string) error { return c.DoBatch(bg, []*Cmd{NewCmd("FCALL", "incr", 1, key)}, nil) }
	}
	for _, s := range []*testserver.Redis{a, b} {
		s.Text("SCRIPT", "LOAD", incr.source)
		s.Text("ACL", "SETUSER", "app", "on", ">pw", "~*", "+@all", "-@dangerous")
	}
	name := &addrAlias{from: a.Addr()}
	tries := map[string]func() error{}
	for topology, o := range map[string]Options{
		"Addrs":             {Addrs: []string{a.Addr(), b.Addr()}},
		"Addr":              {Addr: a.Addr(), DialFunc: name.dial},
		"Addr without ROLE": {Addr: a.Addr(), DialFunc: name.dial, Username: "app", Password: "pw"},
	} {
		for kind, write := range writes {
			c, key := connect(t, o), topology+" "+kind
			tries[key] = func() error { return write(c, key) }
			require.NoError(t, write(c, key))
		}
	}
	pollUntil(t, func() bool { return b.Int("DBSIZE") == len(tries) })
	assignRoles(t, b, a)
	name.to.Store(b)
	for key, try := range tries {
		t.Run(key, func(t *testing.T) {
			pollUntil(t, func() bool { return try() == nil })
			require.Equal(t, 2, b.Int("GET", key))
		})
	}
}

// A replica serves reads without an error, however stale its data is, so no reply reveals the
// demotion.
func TestAClientThatOnlyReadsFollowsThePrimary(t *testing.T) {
	t.Parallel()
	for _, rights := range []string{"+role", "-role"} {
		t.Run(rights, func(t *testing.T) {
			t.Parallel()
			a, b := standaloneServer(t), standaloneServer(t)
			assignRoles(t, a, b)
			for _, s := range []*testserver.Redis{a, b} {
				s.Text("ACL", "SETUSER", "app", "on", ">pw", "~*", "+@all", rights)
			}
			c := connect(t, Options{Addrs: []string{b.Addr(), a.Addr()}, Username: "app", Password: "pw"})
			require.NoError(t, c.Do(bg, Get("k")))
			assignRoles(t, b, a)
			pollUntil(t, func() bool {
				require.NoError(t, c.Do(bg, Get("k")))
				return strings.Contains(b.Text("INFO", "commandstats"), "cmdstat_get:")
			})
		})
	}
}

func TestValkeysRedirectIsFollowed(t *testing.T) {
	t.Parallel()
	skipOnCluster(t, "a cluster does not send REDIRECT")
	valkey := testserver.RedisOptions{Args: []string{"--repl-diskless-sync-delay", "0"}}
	valkey.Binary = testserver.ChooseRedis(t, testserver.Version{Valkey: true, Major: 8})
	a, b := testserver.StartRedis(t, valkey), testserver.StartRedis(t, valkey)
	var clients []*Client
	for _, o := range []Options{{Addr: a.Addr()}, {Addrs: []string{a.Addr(), b.Addr()}}} {
		o.OnConnect = func(ctx context.Context, c *Conn) error { return c.Do(ctx, NewCmd("CLIENT", "CAPA", "redirect")) }
		clients = append(clients, connect(t, o))
	}
	for _, write := range []func(c *Client) error{
		func(c *Client) error { return c.Do(bg, RPush("l", 1)) },
		func(c *Client) error { return c.Do(bg, RPush("l", 1)) },
		func(c *Client) error { return c.Do(bg, NewTx(RPush("l", 1))) },
		func(c *Client) error { return c.Blocking(bg, NewCmd("BLMOVE", "source", "l", "LEFT", "LEFT", 30)) },
	} {
		assignRoles(t, a, b)
		a.Text("DEL", "l")
		a.Text("RPUSH", "source", "x", "y")
		for _, c := range clients {
			require.NoError(t, write(c))
		}
		require.Equal(t, len(clients), a.Int("LLEN", "l"))
		a, b = b, a
	}
}
