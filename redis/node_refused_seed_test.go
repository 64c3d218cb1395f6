package redis

import (
	"context"
	"net"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/memnet"
	"github.com/fdengine/fullduplex/internal/testrig/scripted"
	"github.com/fdengine/fullduplex/pool"
)

// A call's error must mention the wrong password, even if other servers are unreachable, and
// whichever time limit expires.
func TestUnreachableServerDoesNotHideWrongPassword(t *testing.T) {
	modes := map[string]func(context.Context, Options) (*Client, error){
		"primaries": func(_ context.Context, o Options) (*Client, error) { return New(o) },
		"cluster":   func(_ context.Context, o Options) (*Client, error) { return NewCluster(o) },
		"Open":      Open,
		"Sentinel": func(_ context.Context, o Options) (*Client, error) {
			o.MasterName, o.SentinelPassword = "m", "wrong"
			return New(o)
		},
	}
	calls := map[string]func(context.Context, *Client) error{
		"Do":         func(ctx context.Context, c *Client) error { return c.Do(ctx, Get("k")) },
		"Blocking":   func(ctx context.Context, c *Client) error { return c.Blocking(ctx, NewCmd("BLPOP", "k", 0)) },
		"HExpire":    func(ctx context.Context, c *Client) error { return c.Pipelined(ctx, expireField) },
		"ScriptKill": func(ctx context.Context, c *Client) error { return c.ScriptKill(ctx) },
	}
	limits := []struct{ ctx, outage, dial time.Duration }{
		{ctx: time.Hour}, {ctx: time.Second}, {ctx: time.Hour, outage: time.Second},
		{ctx: time.Hour, outage: 3 * time.Second}, {ctx: 4 * time.Second, dial: time.Second},
	}
	for mode, open := range modes {
		for name, call := range calls {
			for _, addrs := range [][]string{{"down:1", "up:1"}, {"up:1", "down:1"}, {"silent:1", "up:1"}, {"up:1", "silent:1", "down:1"}} {
				for i, limit := range limits {
					if i == 0 && (len(addrs) < 3 || name != "Do") { // the default MaxOutage is slow to simulate, so it gets only one case
						continue
					}
					synctest.Test(t, func(t *testing.T) {
						refuse := func(*scripted.ServerConn, scripted.Request) scripted.Action {
							return scripted.Refuse("WRONGPASS invalid username-password pair")
						}
						network, server := new(memnet.Network), scripted.New(scripted.Options{Script: refuse, OnHandshake: refuse})
						l, err := network.Listen("up:1")
						require.NoError(t, err)
						server.Serve(l)
						defer server.Close()
						o := Options{Addrs: slices.Clone(addrs), Password: "wrong", DialTimeout: limit.dial}
						o.Engine.MaxOutage = limit.outage
						o.DialFunc = func(ctx context.Context, _, addr string) (net.Conn, error) {
							if addr == "silent:1" {
								<-ctx.Done()
								return nil, ctx.Err()
							}
							return network.Dial(ctx, "mem", addr)
						}
						ctx, cancel := context.WithTimeout(bg, limit.ctx)
						defer cancel()
						c, err := open(ctx, o)
						if err == nil {
							defer func() { _ = c.Close(); <-c.Done() }()
							err = call(ctx, c)
						}
						require.ErrorContains(t, err, "WRONGPASS", "%s %s %v %+v", mode, name, addrs, limit)
						require.ErrorAs(t, err, new(*ServerError))
						require.False(t, pool.IsPermanent(err), "%s: another server may accept it", mode)
					})
				}
			}
		}
	}
}
