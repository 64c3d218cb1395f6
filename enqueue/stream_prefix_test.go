package enqueue_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/enqueue"
	"github.com/fdengine/fullduplex/redis"
)

// prefixKeys gives the rig a client like that of the manual's example for a prefix, which refuses SCAN.
func (r *setRig) prefixKeys(prefix string) {
	r.client = r.client.WithInterceptors(redis.Interceptor{
		Key: func(_ context.Context, key string) string { return prefix + key },
		Before: func(ctx context.Context, call *redis.Call) (context.Context, error) {
			if call.Name == "SCAN" {
				return nil, errors.New("SCAN can reach keys without the prefix")
			}
			return ctx, nil
		},
	})
	r.worker.Client = r.client
}

func TestALostNameIsFoundBehindAKeyPrefix(t *testing.T) {
	r := newSetRig(t)
	r.prefixKeys("[shop]:")
	r.server.Text("XADD", "[shop]:"+streamOf("a"), "*", "payload", "x")
	r.run(succeed)
	r.awaitStarted(1)
}

func TestDeleteForgetsOnlyTheIDsBehindItsKeyPrefix(t *testing.T) {
	r := newSetRig(t)
	job := enqueue.Job{Queue: "a", ID: "invoice"}
	r.produce(enqueue.StreamOptions{Remember: time.Hour})
	require.NoError(t, r.enqueue(job))
	r.prefixKeys("[shop]:")
	r.produce(enqueue.StreamOptions{Remember: time.Hour})
	require.NoError(t, r.enqueue(job))

	require.NoError(t, r.worker.Queue("a").Delete(t.Context()))
	require.NoError(t, r.enqueue(job))
	require.Equal(t, 1, r.server.Int("EXISTS", streamOf("a")+":sent:invoice"))
}
