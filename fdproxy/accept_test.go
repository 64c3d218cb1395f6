package main

import (
	"bytes"
	"context"
	"log/slog"
	"net"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/pool"
	"github.com/fdengine/fullduplex/redis/vconn"
)

// exhaustedListener is a listener of a process that has no file descriptors left.
type exhaustedListener struct{ net.Listener }

func (exhaustedListener) Accept() (net.Conn, error) { return nil, syscall.EMFILE }
func (exhaustedListener) Close() error              { return nil }

func TestAcceptErrorsAreLoggedOnceAMinute(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log bytes.Buffer
		p := &proxy{dialer: new(vconn.Dialer)}
		p.dialer.Options.Engine.Logger = pool.NewLogger(slog.New(slog.NewTextHandler(&log, nil)))
		ctx, cancel := context.WithTimeout(t.Context(), 150*time.Second)
		defer cancel()
		require.NoError(t, p.serve(ctx, exhaustedListener{}))
		synctest.Wait()
		require.Equal(t, 3, strings.Count(log.String(), "too many open files"), log.String())
		require.Contains(t, log.String(), "ulimit -n")
	})
}
