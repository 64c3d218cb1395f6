package redis

import (
	"context"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/testserver"
)

// After a password change, the Credentials function may briefly return the old password. Waiting
// commands must not fail because of that.
func TestStaleCredentialsAreRefetchedAfterRotation(t *testing.T) {
	t.Parallel()
	for name, lag := range map[string]time.Duration{"once": 0, "for a second": time.Second} {
		t.Run(name, func(t *testing.T) {
			s := start(t, testserver.RedisOptions{})
			s.Text("ACL", "SETUSER", "u", "on", ">old", "~*", "&*", "+@all")
			var rotated atomic.Pointer[time.Time]
			var stale atomic.Int32
			c := connect(t, Options{Addr: s.Addr(), Credentials: func(context.Context) (string, string, error) {
				at := rotated.Load()
				if at == nil || stale.Add(1) == 1 || time.Since(*at) < lag {
					return "u", "old", nil
				}
				return "u", "new", nil
			}})
			ctx := context.Background()
			require.NoError(t, c.Ping(ctx))
			conn, err := c.Lend(ctx)
			require.NoError(t, err)
			defer conn.Close()
			now := time.Now()
			rotated.Store(&now)
			s.Text("ACL", "SETUSER", "u", "<old", ">new")
			s.Text("CLIENT", "KILL", "USER", "u")
			var cmds []*Cmd
			for i := range 1000 {
				cmds = append(cmds, Set(fmt.Sprint("k", i), "v").AllowReplay())
			}
			sub, err := c.Subscribe(ctx, "news")
			require.NoError(t, err)
			lent := make(chan error, 1)
			go func() {
				conn, err := c.Lend(ctx)
				if err == nil {
					conn.Close()
				}
				lent <- err
			}()
			for _, err := range submitAll(t, c, cmds) {
				require.NoError(t, err)
			}
			require.NoError(t, <-lent)
			for { // publish until the subscription has reconnected and receives the message
				n, err := do(t, c, Publish("news", "x")).Int64()
				require.NoError(t, err)
				if n > 0 {
					break
				}
			}
			require.NoError(t, sub.Close())
		})
	}
}

func TestCredentialsThatStayRefusedAreAnError(t *testing.T) {
	t.Parallel()
	s := start(t, testserver.RedisOptions{Password: "right"})
	o := Options{Addr: s.Addr(), Credentials: func(context.Context) (string, string, error) { return "", "wrong", nil }}
	o.Engine.MaxOutage = time.Hour
	c := connect(t, o)
	ctx, cancel := context.WithTimeout(bg, time.Minute)
	defer cancel()
	require.Equal(t, "WRONGPASS", codeOf(c.Ping(ctx)))
	require.Equal(t, "WRONGPASS", codeOf(c.Blocking(ctx, split("WAIT 0 0"))))
	require.NoError(t, ctx.Err(), "it does not wait for MaxOutage")
}
