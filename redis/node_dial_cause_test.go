package redis

import (
	"context"
	"crypto/tls"
	"io"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/memnet"
)

// Every kind of client reports why it cannot connect, whichever timeout expires first.
func TestEveryClientNamesTheCauseOfAFailedDial(t *testing.T) {
	const addr = "127.0.0.1:7000" // never dialed: there is a DialFunc
	with := func(build func(Options) (*Client, error), call func(*Client, context.Context) error) func(context.Context, Options) error {
		return func(ctx context.Context, o Options) error {
			c, err := build(o)
			if err != nil {
				return err
			}
			defer func() { _ = c.Close(); <-c.Done() }()
			return call(c, ctx)
		}
	}
	ping := (*Client).Ping
	pop := func(c *Client, ctx context.Context) error { return second(c.BLPop(ctx, Forever, "k")) }
	subscribe := func(c *Client, ctx context.Context) error { return second(c.Subscribe(ctx, "news")) }
	clients := map[string]struct {
		options Options
		try     func(context.Context, Options) error
	}{
		"New":        {Options{Addr: addr}, with(New, ping)},
		"Addrs":      {Options{Addrs: []string{addr}}, with(New, ping)},
		"Sentinel":   {Options{Addrs: []string{addr}, MasterName: "m"}, with(New, ping)},
		"NewCluster": {Options{Addr: addr}, with(NewCluster, ping)},
		"Blocking":   {Options{Addr: addr}, with(New, pop)},
		"Subscribe":  {Options{Addr: addr}, with(New, subscribe)},
		"Open":       {Options{Addr: addr}, func(ctx context.Context, o Options) error { _, err := Open(ctx, o); return err }},
	}
	servers := map[string]struct {
		tls   *tls.Config
		serve func(*memnet.Conn)
	}{
		"protected mode": {nil, func(c *memnet.Conn) {
			_, _ = io.WriteString(c, "-DENIED Redis is running in protected mode\r\n")
			_ = c.CloseWrite()
		}},
		"possibly a TLS mismatch": {new(tls.Config), func(*memnet.Conn) {}},
	}
	limits := map[string]struct{ outage, call time.Duration }{
		"defaults": {0, time.Minute}, "1s outage": {time.Second, time.Minute}, "3s outage": {3 * time.Second, time.Minute},
		"outage as DialTimeout": {5 * time.Second, time.Minute},
		"1s deadline":           {0, time.Second}, "3s deadline": {0, 3 * time.Second},
	}
	for name, client := range clients {
		for cause, server := range servers {
			for limitName, limit := range limits {
				t.Run(name+"/"+cause+"/"+limitName, func(t *testing.T) {
					synctest.Test(t, func(t *testing.T) {
						o := client.options
						o.TLS, o.Engine.MaxOutage = server.tls, limit.outage
						if o.MasterName != "" {
							o.SentinelTLS = server.tls
						}
						o.DialFunc = func(context.Context, string, string) (net.Conn, error) {
							near, far := memnet.Pipe(memnet.Options{})
							server.serve(far)
							return near, nil
						}
						ctx, cancel := context.WithTimeout(t.Context(), limit.call)
						defer cancel()
						err := client.try(ctx, o)
						require.ErrorContains(t, err, cause)
						require.Equal(t, fdengine.NotSent, fdengine.FateOf(err))
					})
				})
			}
		}
	}
}
