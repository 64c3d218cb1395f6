package redis

import (
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/scripted"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
)

// setForms are the ways to send a SET.
var setForms = map[string]func(c *commands, value string) error{
	"single": func(c *commands, value string) error { return c.Set(bg, "k", value) },
	"pipeline": func(c *commands, value string) error {
		return c.Pipelined(bg, func(p *Pipeline) error { p.Set("k", value); p.Set("k", "v"); return nil })
	},
	"transaction": func(c *commands, value string) error {
		return c.TxPipelined(bg, func(p *Pipeline) error { p.Do("SET", "k", value); return nil })
	},
}

func TestOversizedValueReportsTheServersReason(t *testing.T) {
	t.Parallel()
	s := start(t, testserver.RedisOptions{Args: []string{"--proto-max-bulk-len", "1mb"}})
	c := connect(t, Options{Addr: s.Addr()})
	for _, size := range []int{1<<20 + 1, 8 << 20} {
		value := strings.Repeat("x", size)
		for name, set := range setForms {
			require.ErrorContains(t, set(&c.commands, value), "invalid bulk length", name)
			conn, err := c.Lend(bg)
			require.NoError(t, err)
			require.ErrorContains(t, set(&conn.commands, value), "invalid bulk length", "lent, %s", name)
			conn.Close()
		}
	}
}

func TestOwnTimeoutOutlastsReadTimeoutOnlyWhenLent(t *testing.T) {
	so := scripted.Options{Script: func(_ *scripted.ServerConn, req scripted.Request) (a scripted.Action) {
		a.Reply = []byte("+OK\r\n")
		switch req.Verb() {
		case "SET":
			a.Delay = 10 * time.Second
		case "EXEC":
			a.Reply = []byte("*1\r\n+OK\r\n")
		}
		return a
	}}
	for name, set := range setForms {
		bubble(t, so, Options{}, func(t *testing.T, r *rig) {
			lent := func(timeout time.Duration) error {
				conn, err := r.Lend(bg)
				require.NoError(t, err)
				defer conn.Close()
				return set(&conn.With(CallOptions{Timeout: timeout}).commands, "v")
			}
			require.NoError(t, lent(time.Minute), name)
			requireMaybe(t, lent(0))
			require.ErrorIs(t, lent(7*time.Second), fdengine.ErrTimeout, name)
			requireMaybe(t, set(&r.With(CallOptions{Timeout: time.Minute}).commands, "v"))
		})
	}
}
