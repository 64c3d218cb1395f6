package redis

import (
	"context"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testserver"
	"github.com/fdengine/fullduplex/redis/internal/dial"
)

func TestAnAnswerThatWasGivenUpIsNotRead(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	returned, ended := make(chan struct{}), make(chan struct{})
	got, err := dial.Ask(ctx, Options{}.dialConfig(), testserver.StartRedis(t, testserver.RedisOptions{}).Addr(), func(to *int) []dial.Step {
		return []dial.Step{{Name: "PING", Read: func([]byte) error {
			defer close(ended)
			cancel()
			for {
				*to++ // a race with whoever reads it
				select {
				case <-returned:
					return nil
				default:
				}
			}
		}}}
	})
	close(returned)
	<-ended
	require.ErrorIs(t, err, context.Canceled)
	require.Zero(t, got)
}
