package redis

import (
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/interpose"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
)

// losingReply returns a client whose first command on the key "token" runs, but loses its reply.
// Before the connection closes, another client deletes the key. sends counts the commands on it.
func losingReply(t *testing.T, s *testserver.Redis) (c *Client, sends *atomic.Int32) {
	sends = new(atomic.Int32)
	addr := interpose.Start(t, s.Addr(), func(r interpose.Request) string {
		reply := r.Run()
		if !slices.Contains(r.Words, "token") || sends.Add(1) > 1 {
			return reply
		}
		_, _ = s.Do("DEL", "token")
		return ""
	})
	return connect(t, Options{Addr: addr}), sends
}

// pipelinedSet checks that the pipeline and its result agree, and returns the error of Exec.
func pipelinedSet(t *testing.T, p *Pipeline, exec func() error) error {
	result := p.Set("token", "ann")
	err := exec()
	require.Equal(t, err, result.Err())
	return err
}

// A write that replaces a value could undo another client's write, so only RetrySets resends it.
func TestOverwriteIsResentOnlyOnRequest(t *testing.T) {
	t.Parallel()
	skipOnCluster(t, ownTopology)
	s := start(t, testserver.RedisOptions{})

	for name, write := range map[string]func(c *Commands) error{
		"Set":   func(c *Commands) error { return c.Set(bg, "token", "ann") },
		"SetEx": func(c *Commands) error { return c.SetEx(bg, "token", "ann", time.Hour) },
		"MSet":  func(c *Commands) error { return c.MSet(bg, "token", "ann") },
		"SetArgs": func(c *Commands) error {
			return second(c.SetArgs(bg, "token", "ann", SetArgs{TTL: time.Hour}))
		},
		"Exec": func(c *Commands) error {
			p := c.Pipeline()
			return pipelinedSet(t, p, func() error { return p.Exec(bg) })
		},
		"Start": func(c *Commands) error {
			p := c.Pipeline()
			return pipelinedSet(t, p, func() error { return p.Start(bg).Wait() })
		},
		"Pipeline.Do": func(c *Commands) error {
			return c.Pipelined(bg, func(p *Pipeline) error { p.Do("HMSET", "token", "f", "v"); return nil })
		},
	} {
		for view, of := range map[string]func(*Client) *Client{
			"plain":       func(c *Client) *Client { return c },
			"intercepted": func(c *Client) *Client { return c.WithInterceptors(Interceptor{}) },
		} {
			c, sends := losingReply(t, s)
			err := write(Typed(of(c)))
			require.ErrorIs(t, err, fdengine.ErrMaybeExecuted, "%s, %s", name, view)
			require.Equal(t, 1, strings.Count(err.Error(), "RetrySets"), "%s, %s: %v", name, view, err)
			require.EqualValues(t, 1, sends.Load())
			require.Zero(t, s.Int("EXISTS", "token"))

			c, sends = losingReply(t, s)
			require.NoError(t, write(of(c).With(CallOptions{Retry: RetrySets})), "%s, %s", name, view)
			require.EqualValues(t, 2, sends.Load())
			require.Equal(t, 1, s.Int("DEL", "token"))
		}
	}
}

func TestOverwritingCmdNamesItsRemedy(t *testing.T) {
	t.Parallel()
	skipOnCluster(t, ownTopology)
	s := start(t, testserver.RedisOptions{})

	for _, line := range []string{"SET token a", "set token a PX 9000", "SETEX token 9 a", "PSETEX token 9000 a", "MSET token a", "HMSET token f a"} {
		c, _ := losingReply(t, s)
		require.ErrorContains(t, c.Do(bg, split(line)), "AllowReplay", line)

		c, _ = losingReply(t, s)
		errs := make([]error, 1)
		require.ErrorContains(t, c.DoBatch(bg, []*Cmd{split(line)}, errs), "AllowReplay", line)
		require.ErrorContains(t, errs[0], "AllowReplay", line)
		require.Zero(t, s.Int("EXISTS", "token"), line)
	}
}

// RetrySets adds no other write, so the errors of other writes do not name it.
func TestRetrySetsResendsNothingElse(t *testing.T) {
	t.Parallel()
	skipOnCluster(t, ownTopology)
	s := start(t, testserver.RedisOptions{})

	for name, write := range map[string]func(c *Commands) error{
		"Incr":  func(c *Commands) error { return second(c.Incr(bg, "token")) },
		"SetNX": func(c *Commands) error { return second(c.SetNX(bg, "token", "ann", time.Hour)) },
		"TxPipeline": func(c *Commands) error {
			return c.TxPipelined(bg, func(p *Pipeline) error { p.Set("token", "ann"); return nil })
		},
		"Conn": func(c *Commands) error {
			conn, err := c.shared.Lend(bg)
			require.NoError(t, err)
			defer conn.Close()
			return conn.With(c.settings).Set(bg, "token", "ann")
		},
	} {
		for _, retry := range []Retry{0, RetrySets} {
			c, sends := losingReply(t, s)
			err := write(c.With(CallOptions{Retry: retry}))
			require.ErrorIs(t, err, fdengine.ErrMaybeExecuted, name)
			require.NotContains(t, err.Error(), "RetrySets", name)
			require.EqualValues(t, 1, sends.Load(), name)
		}
	}
}
