package enqueue_test

import (
	"context"
	"slices"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/enqueue"
	"github.com/fdengine/fullduplex/redis"
)

func TestAProducerRepeatsAFailedAnnouncement(t *testing.T) {
	r := newSetRig(t)
	isWakeups := func(key []byte) bool { return string(key) == "hooks:{hooks}:wakeups" }
	var announcements atomic.Int32
	r.client = r.client.WithInterceptors(redis.Interceptor{Before: func(ctx context.Context, call *redis.Call) (context.Context, error) {
		announces := len(call.Cmds) == 1 && slices.ContainsFunc(slices.Collect(call.Cmds[0].Keys()), isWakeups)
		if announces && announcements.Add(1) == 2 { // the first registers the queue
			r.server.Int("DEL", setNames)
			return nil, context.DeadlineExceeded
		}
		return ctx, nil
	}})
	r.produce(enqueue.StreamOptions{})

	require.NoError(t, r.enqueue(enqueue.Job{Queue: "a"}))
	r.await(func() bool { return announcements.Load() == 3 && r.server.Int("ZCARD", setNames) == 1 })
}
