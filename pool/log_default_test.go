package pool_test

import (
	"io"
	"log/slog"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/poolhook"
	"github.com/fdengine/fullduplex/pool"
)

func TestNilLoggerPassesErrorsOnAtALimitedRate(t *testing.T) {
	defer slog.SetDefault(slog.Default())
	message := "lost at " + time.Now().Format(time.RFC3339Nano) // the limit outlasts one run of the test

	synctest.Test(t, func(t *testing.T) {
		var out logBuffer
		slog.SetDefault(slog.New(slog.NewTextHandler(&out, nil)))
		var none *pool.Logger

		none.Log(slog.LevelWarn, "a warning")
		for range 100 {
			none.Log(slog.LevelError, message, "jobs", 7)
		}
		lines := out.lines()
		require.Len(t, lines, 20)
		require.Contains(t, lines[0], "jobs=7")
		require.NotContains(t, lines[18], "omitted")
		require.Contains(t, lines[19], "omitted")

		time.Sleep(time.Minute - 1)
		none.Log(slog.LevelError, message)
		none.Log(slog.LevelError, "another "+message)
		require.Len(t, out.lines(), 21)

		time.Sleep(time.Nanosecond)
		none.Log(slog.LevelError, message)
		require.Len(t, out.lines(), 22)
	})
}

func TestAPoolWithoutALoggerWaitsForTheDefaultHandler(t *testing.T) {
	defer slog.SetDefault(slog.Default())
	message := "unchecked at " + time.Now().Format(time.RFC3339Nano)

	synctest.Test(t, func(t *testing.T) {
		var handled atomic.Bool
		slow := &slog.HandlerOptions{ReplaceAttr: func(_ []string, a slog.Attr) slog.Attr {
			time.Sleep(time.Millisecond)
			handled.Store(true)
			return a
		}}
		slog.SetDefault(slog.New(slog.NewTextHandler(io.Discard, slow)))
		p, err := pool.New(pool.Options{Addr: "127.0.0.1:1"})
		require.NoError(t, err)
		defer p.Close()

		var none *pool.Logger
		none.Log(slog.LevelError, message)
		poolhook.Of(p).AwaitLog()
		require.True(t, handled.Load())
	})
}
