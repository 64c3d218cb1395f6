package redis

import (
	"context"
	"net"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/scripted"
)

// Each kind of connection is made although its dial outlasts MaxOutage, which still bounds each call.
func TestEveryDialMayOutlastMaxOutage(t *testing.T) {
	so := scripted.Options{Script: func(_ *scripted.ServerConn, req scripted.Request) (a scripted.Action) {
		if req.Verb() == "SUBSCRIBE" {
			a.Reply = []byte(">3\r\n$9\r\nsubscribe\r\n$1\r\nc\r\n:1\r\n")
		}
		return a
	}}
	for name, call := range map[string]func(*Client) error{
		"shared": func(c *Client) error { return c.Do(bg, Get("k")) },
		"lent": func(c *Client) error {
			conn, err := c.Lend(bg)
			if err != nil {
				return err
			}
			conn.Close()
			return nil
		},
		"subscription": func(c *Client) error {
			s, err := c.Subscribe(bg, "c")
			if err != nil {
				return err
			}
			return s.Close()
		},
	} {
		t.Run(name, func(t *testing.T) {
			var dial func(context.Context, string, string) (net.Conn, error)
			o := Options{Engine: fdengine.Options{MaxOutage: time.Second}}
			o.DialFunc = func(ctx context.Context, network, addr string) (net.Conn, error) {
				select {
				case <-time.After(2500 * time.Millisecond):
				case <-ctx.Done():
				}
				return dial(ctx, network, addr)
			}
			bubble(t, so, o, func(t *testing.T, r *rig) {
				dial = r.net.Dial
				start := time.Now()
				for range 2 {
					require.ErrorIs(t, call(r.Client), fdengine.ErrUnavailable)
				}
				require.NoError(t, call(r.Client))
				require.InDelta(t, 2.5, time.Since(start).Seconds(), 0.05)
				require.Equal(t, 1, r.server.Conns())
			})
		})
	}
}
