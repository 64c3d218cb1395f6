package redis

import (
	"cmp"
	"context"
	"strconv"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/fdengine/bindingtest"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
)

// incrAndEcho is a custom command of two requests: an INCR of key, then an ECHO of key.
type incrAndEcho struct{ key, reply string }

func (*incrAndEcho) Spec() fdengine.Spec { return fdengine.Spec{Frames: 2, Skip: 1} }

func (c *incrAndEcho) AppendRequest(dst []byte) ([]byte, error) {
	return Echo(c.key).appendTo(Incr(c.key).appendTo(dst)), nil
}

func (c *incrAndEcho) DecodeReply(r fdengine.Reply) error {
	echo := Echo(c.key)
	err := echo.DecodeReply(r)
	c.reply, _ = echo.Text()
	return err
}

func TestConformance(t *testing.T) {
	t.Parallel()
	skipOnCluster(t, ownTopology)
	type doer = func(context.Context, fdengine.Command) error
	// Each operation increments the counter at key and returns the key.
	operations := map[string]func(ctx context.Context, do doer, key string) (string, error){
		"command": func(ctx context.Context, do doer, key string) (string, error) {
			cmd := NewCmd("EVAL", "redis.call('INCR',KEYS[1]) return KEYS[1]", 1, key)
			err := do(ctx, cmd)
			reply, _ := cmd.Text()
			return reply, err
		},
		"transaction": func(ctx context.Context, do doer, key string) (string, error) {
			echo := Echo(key)
			err := do(ctx, NewTx(Incr(key), echo))
			reply, _ := echo.Text()
			return reply, err
		},
		"two requests": func(ctx context.Context, do doer, key string) (string, error) {
			cmd := &incrAndEcho{key: key}
			err := do(ctx, cmd)
			return cmd.reply, err
		},
	}
	run := func(name string, do func(context.Context, *Client, string) (string, error)) {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := start(t, testserver.RedisOptions{})
			require.NoError(t, bindingtest.Run(t.Context(), bindingtest.Config[*Client]{
				Open: func(dial bindingtest.DialFunc) (*Client, error) {
					return New(Options{Addr: s.Addr(), DialFunc: dial, Engine: fdengine.Options{BackoffMin: time.Millisecond}})
				},
				Do: do,
				Witness: func(key string) (int, string, error) {
					runs, err := strconv.Atoi(cmp.Or(s.Text("GETRANGE", key, "0", "-1"), "0"))
					return runs, key, err
				},
				BadKeys: []string{"", "a\r\nPING\r\n"},
			}))
		})
	}
	for name, operation := range operations {
		run("shared "+name, func(ctx context.Context, c *Client, key string) (string, error) { return operation(ctx, c.Do, key) })
		run("lent "+name, func(ctx context.Context, c *Client, key string) (string, error) {
			conn, err := c.Lend(ctx)
			if err != nil {
				return "", err
			}
			defer conn.Close()
			if name == "two requests" {
				// Return the connection to the pool. Otherwise each call would dial, and the
				// injected disconnects would hit the handshake instead of the commands.
				defer conn.Reuse()
			}
			return operation(ctx, conn.Do, key)
		})
	}
	run("pipeline", func(ctx context.Context, c *Client, key string) (string, error) {
		echo := Echo(key)
		err := c.DoBatch(ctx, []*Cmd{echo, Incr(key), Incr(key + "2")}, make([]error, 3))
		reply, _ := echo.Text()
		return reply, err
	})
}
