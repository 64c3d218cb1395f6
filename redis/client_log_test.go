package redis

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/scripted"
	"github.com/fdengine/fullduplex/pool"
)

// Shared commands, blocking commands, lent connections and subscriptions must together log an
// outage only once.
func TestOutageIsLoggedOnceAcrossCallKinds(t *testing.T) {
	var log lockedBuffer
	var away atomic.Bool
	var r *rig
	o := Options{ClientName: "shop", DialFunc: func(ctx context.Context, network, addr string) (net.Conn, error) {
		if away.Load() {
			return nil, errors.New("connection refused")
		}
		return r.net.Dial(ctx, network, addr)
	}}
	o.Engine.Logger = pool.NewLogger(slog.New(slog.NewTextHandler(&log, nil)))
	bubble(t, scripted.Options{ClientAddrs: true}, o, func(t *testing.T, made *rig) {
		r = made
		ctx := context.Background()
		require.NoError(t, r.Ping(ctx))
		away.Store(true)
		r.server.CloseConns()
		stop, workers := make(chan struct{}), sync.WaitGroup{}
		for _, work := range []func() error{
			func() error { return r.Do(ctx, Incr("n")) },
			func() error { return r.Blocking(ctx, NewCmd("BLPOP", "q", 1)) },
			func() error {
				c, err := r.Lend(ctx)
				if err == nil {
					c.Close()
				}
				return err
			},
			func() error {
				s, err := r.Subscribe(ctx, "news")
				if err == nil {
					err = s.Close()
				}
				return err
			},
		} {
			for range 2 {
				workers.Go(func() {
					for {
						select {
						case <-stop:
							return
						case <-time.After(time.Second):
							_ = work() // only the log is checked here
						}
					}
				})
			}
		}
		time.Sleep(30 * time.Second)
		away.Store(false)
		time.Sleep(10 * time.Second)
		close(stop)
		workers.Wait()
	})
	lines := strings.Split(strings.TrimSpace(log.text()), "\n")
	require.Len(t, lines, 2, log.text())
	require.Contains(t, lines[0], `level=WARN msg="no connection to the server" server=server client=shop reason="connection refused"`)
	require.Contains(t, lines[1], `level=INFO msg="connected to the server again" server=server client=shop after=`)
}

// A server that accepts connections but refuses commands must be logged as an outage too.
func TestPersistentRefusalsAreLogged(t *testing.T) {
	var log lockedBuffer
	var replica atomic.Bool
	so := scripted.Options{ClientAddrs: true, Script: func(_ *scripted.ServerConn, req scripted.Request) scripted.Action {
		if replica.Load() && req.Verb() == "INCR" {
			return scripted.Refuse("READONLY You can't write against a read only replica.")
		}
		return scripted.Action{}
	}}
	var o Options
	o.Engine.Logger = pool.NewLogger(slog.New(slog.NewTextHandler(&log, nil)))
	bubble(t, so, o, func(t *testing.T, r *rig) {
		require.NoError(t, r.Do(context.Background(), Incr("n")))
		replica.Store(true)
		time.AfterFunc(20*time.Second, func() { replica.Store(false) })
		require.NoError(t, r.Do(context.Background(), Incr("n")))
		synctest.Wait()
	})
	lines := strings.Split(strings.TrimSpace(log.text()), "\n")
	require.Len(t, lines, 2, log.text())
	require.Regexp(t, `level=WARN msg="no answer from the server" server=\S+ reason=.*READONLY`, lines[0])
	require.Regexp(t, `level=INFO msg="the server answers again" server=\S+ after=`, lines[1])
}
