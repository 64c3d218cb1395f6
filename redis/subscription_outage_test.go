package redis

import (
	"context"
	"errors"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/fdengine"
)

func TestSubscribeIsBoundedByAnExplicitMaxOutage(t *testing.T) {
	refused := errors.New("refused")
	dial := func(context.Context, string, string) (net.Conn, error) { return nil, refused }
	for outage, want := range map[time.Duration]time.Duration{time.Second: time.Second, 0: time.Minute, -1: time.Minute} {
		synctest.Test(t, func(t *testing.T) {
			c, err := New(Options{Addr: "127.0.0.1:1", DialFunc: dial, Engine: fdengine.Options{MaxOutage: outage}})
			require.NoError(t, err)
			defer func() { _ = c.Close(); <-c.Done() }()
			ctx, cancel := context.WithTimeout(bg, time.Minute)
			defer cancel()
			began := time.Now()
			_, err = c.SubscribeTo(ctx, SubscribeOptions{Channels: []string{"a"}, Patterns: []string{"b*"}})
			require.ErrorIs(t, err, fdengine.ErrUnavailable)
			require.ErrorIs(t, err, refused)
			require.Equal(t, want, time.Since(began))
		})
	}
}
