package fdengine_test

import (
	"context"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/carry"
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/scripted"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
)

// onRedis starts a real redis-server with args and returns an engine connected to it. The scripted
// Protocol can parse Redis replies.
func onRedis(t *testing.T, o fdengine.Options, args ...string) (*fdengine.Engine, *testserver.Redis) {
	server := testserver.StartRedis(t, testserver.RedisOptions{Args: args})
	leaser := scripted.NewLeaser(func(ctx context.Context) (net.Conn, error) {
		return (&net.Dialer{}).DialContext(ctx, "tcp", server.Addr())
	})
	o.Protocol, o.Leaser = scripted.NewProtocol, leaser
	e, err := fdengine.New(o)
	require.NoError(t, err)
	t.Cleanup(func() {
		require.NoError(t, e.Close())
		<-e.Done()
		leaser.Close()
	})
	return e, server
}

// runBatch runs cs with DoBatch and returns the error of each command.
func runBatch(t *testing.T, e *fdengine.Engine, cs []*scripted.Cmd) []error {
	ctx, cancel := context.WithTimeout(bg, time.Minute)
	defer cancel()
	errs := make([]error, len(cs))
	_ = e.DoBatch(ctx, commands(cs), errs)
	return errs
}

func TestRedisCrashFailsOnlyPoisonCommand(t *testing.T) {
	e, _ := onRedis(t, fdengine.Options{Budget: 1})
	cs := echoes("c", 50, carry.Replay)
	cs[5].Verb, cs[5].Token = "DEBUG", "CRASH-AND-RECOVER"
	for i, err := range runBatch(t, e, cs) {
		if i == 5 {
			failsAs(t, err, carry.MaybeExecuted, fdengine.ErrPoisoned)
			continue
		}
		require.NoError(t, err)
		require.Equal(t, cs[i].Token, cs[i].Reply)
	}
}

func TestRedisOutputLimitShrinksBatches(t *testing.T) {
	e, server := onRedis(t, fdengine.Options{}, "--client-output-buffer-limit", "normal 1mb 0 0")
	value := strings.Repeat("x", 100_000)
	server.Text("SET", "key", value)
	cs := echoes("", 64, carry.Replay)
	for _, c := range cs {
		c.Verb, c.Token = "GET", "key"
	}
	for i, err := range runBatch(t, e, cs) {
		require.NoError(t, err)
		require.Len(t, cs[i].Reply, len(value))
	}
	require.NotZero(t, e.Stats().Cuts, "they were too large together")
}
