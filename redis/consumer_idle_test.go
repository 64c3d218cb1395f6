package redis

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/fdengine"
)

// cutWhileBlocked is an empty stream whose blocking reads lose their connection after limit.
type cutWhileBlocked struct {
	refusingReads
	limit time.Duration
}

func (c *cutWhileBlocked) Blocking(_ context.Context, cmd *Cmd) error {
	if blocks := cmd.args.Count() > XReadGroup("", "", "", ">", 1, 0).args.Count(); blocks {
		time.Sleep(c.limit)
		return &fdengine.CallError{Fate: fdengine.MaybeExecuted, Cause: ErrSessionLost}
	}
	return cmd.DecodeReply(fdengine.Reply{Frame: []byte("*-1\r\n")})
}

func TestBalancersIdleLimitIsNoOutage(t *testing.T) {
	for limit, want := range map[time.Duration]error{time.Second: context.DeadlineExceeded, time.Millisecond: fdengine.ErrUnavailable} {
		synctest.Test(t, func(t *testing.T) {
			c, err := NewStreamConsumer(&cutWhileBlocked{limit: limit}, StreamOptions{Stream: "jobs", Group: "workers", Name: "me"})
			require.NoError(t, err)
			ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
			defer cancel()
			_, err = c.Reserve(ctx)
			require.ErrorIs(t, err, want)
		})
	}
}
