package redis

import (
	"context"
	"log/slog"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/scripted"
	"github.com/fdengine/fullduplex/pool"
)

// telemetry collects log lines and the command names of samples.
type telemetry chan string

func (c telemetry) Write(p []byte) (int, error) { c <- string(p); return len(p), nil }

func (c telemetry) Observe(e fdengine.Event) {
	for _, s := range e.Samples {
		c <- s.Command
	}
}

func TestLogsStatsAndSamplesContainNoArguments(t *testing.T) {
	lines, names := make(telemetry, 100), make(telemetry, 100)
	so := scripted.Options{Script: func(*scripted.ServerConn, scripted.Request) scripted.Action {
		return scripted.Refuse("ERR unknown command 'NOSUCH', with args beginning with: 'secret'")
	}}
	o := Options{
		OnConnect: func(ctx context.Context, c *Conn) error { return c.Do(ctx, NewCmd("NOSUCH", "secret")) },
		Engine:    fdengine.Options{MaxOutage: time.Second, Observer: names, Logger: pool.NewLogger(slog.New(slog.NewTextHandler(lines, nil)))},
	}
	bubble(t, so, o, func(t *testing.T, r *rig) {
		var reply *ServerError
		require.ErrorAs(t, r.Engine().Do(bg, NewCmd("SET k secret")), &reply)
		require.Contains(t, reply.Message, "secret", "the caller gets the whole reply")
		require.Equal(t, "SET", <-names)
		for _, text := range []string{<-lines, r.Stats().Engine.LastError} {
			require.Contains(t, text, "ERR unknown command")
			require.NotContains(t, text, "secret")
		}
	})
}
