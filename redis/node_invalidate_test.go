package redis

import (
	"context"
	"errors"
	"net"
	"strconv"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/testserver"
	"github.com/fdengine/fullduplex/proto/resp"
)

// latePushes is a connection that withholds push frames until the next reply arrives. That is the
// longest delay that preserves the order of frames.
type latePushes struct {
	net.Conn
	scan           *resp.Scanner
	buf            []byte
	ready, scanned int
}

func (c *latePushes) Read(p []byte) (int, error) {
	for {
		n, _, kind, err := c.scan.Next(c.buf[c.scanned:])
		switch {
		case err != nil:
			return 0, err
		case n > 0:
			c.scanned += n
			if kind != resp.Push {
				c.ready = c.scanned
			}
		case c.ready > 0:
			n = copy(p, c.buf[:c.ready])
			c.buf = c.buf[n:]
			c.ready = c.ready - n
			c.scanned = c.scanned - n
			return n, nil
		default:
			if n, err = c.Conn.Read(p); err != nil {
				return 0, err
			}
			c.buf = append(c.buf, p[:n]...)
		}
	}
}

// The server sends an invalidation after the write's reply, so the next cached read could be stale.
func TestCachedReadsSeeTheClientsOwnWrites(t *testing.T) {
	t.Parallel()
	s := start(t, testserver.RedisOptions{})
	c := connect(t, Options{Addr: s.Addr(), CacheBytes: 1 << 20, DialFunc: func(ctx context.Context, network, addr string) (net.Conn, error) {
		conn, err := new(net.Dialer).DialContext(ctx, network, addr)
		if err != nil || !testserver.RedisVersion().AtLeast(7, 0) { // latePushes cannot frame Redis 6's nested pushes
			return conn, err
		}
		return &latePushes{Conn: conn, scan: resp.NewScanner(resp.Limits{})}, nil
	}})
	const key, other, unrelated = "{t}list", "{t}other", "{t}unrelated"
	length := func(t *testing.T, key string) int {
		n, err := Ask(bg, c.Cached(time.Hour), NewCmd("LLEN", key), (*Cmd).Int64)
		require.NoError(t, err)
		return int(n)
	}
	push := func() *Cmd { return RPush(key, "x") }
	script := func(target string, keys ...string) error {
		_, err := c.RunScript(bg, NewScript("return redis.call('RPUSH', "+target+", 'x')"), keys)
		return err
	}
	writes := map[string]func() error{
		"Do":             func() error { return c.Do(bg, push()) },
		"Cached":         func() error { return c.Cached(time.Hour).Do(bg, push()) },
		"DoBatch":        func() error { return c.DoBatch(bg, []*Cmd{Del(other), push()}, nil) },
		"Submit":         func() error { return errors.Join(submitAll(t, c, []*Cmd{push()})...) },
		"Stream":         func() error { return c.Stream().Do(bg, push()) },
		"Tx":             func() error { return c.Do(bg, NewTx(Del(other), push(), push())) },
		"custom command": func() error { return c.Do(bg, struct{ *Cmd }{push()}) },
		"second key":     func() error { return c.Do(bg, Del(other, key)) },
		"SORT STORE":     func() error { return c.Do(bg, NewCmd("SORT", other, "STORE", key)) },
		"script":         func() error { return script("KEYS[1]", key) },
		"undeclared key": func() error { return script(strconv.Quote(key), other) },
		"FLUSHALL":       func() error { return c.Do(bg, NewCmd("FLUSHALL")) },
		"Blocking":       func() error { return c.Blocking(bg, NewCmd("BLMOVE", other, key, "LEFT", "LEFT", 0)) },
		"Watch":          func() error { return c.Watch(bg, func(tx *Conn) error { return tx.Do(bg, NewTx(push())) }, key) },
	}
	if !onCluster(t) {
		writes["SWAPDB"] = func() error { return c.Do(bg, NewCmd("SWAPDB", 0, 1)) }
	}
	for name, write := range writes {
		t.Run(name, func(t *testing.T) {
			require.NoError(t, c.DoBatch(bg, []*Cmd{NewCmd("FLUSHALL"), push(), RPush(other, 1, 2, 3), Get(unrelated)}, nil))
			require.Equal(t, 1, length(t, key))
			require.Zero(t, length(t, unrelated))
			require.NoError(t, write())
			require.NotEqual(t, 1, s.Int("LLEN", key))
			require.Equal(t, s.Int("LLEN", key), length(t, key))
			if name != "FLUSHALL" && name != "SWAPDB" && !onCluster(t) { // a cluster caches missing keys only briefly
				hits := c.Stats().Cache.Hits
				require.Zero(t, length(t, unrelated))
				require.Equal(t, hits+1, c.Stats().Cache.Hits)
			}
		})
	}
}
