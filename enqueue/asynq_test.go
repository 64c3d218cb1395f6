package enqueue_test

import (
	"context"
	"math"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/enqueue"
	"github.com/fdengine/fullduplex/redis"
)

func TestAsynqStoresAProtobufMessage(t *testing.T) {
	r := newRig(t, asynq)
	p := r.producer()
	r.add(p, enqueue.Job{Task: "t", ID: "a", Payload: []byte{0, 0xff}})
	task := r.hash(r.hashPrefix + "a")
	require.Regexp(t, `^\d{19}$`, task["pending_since"])
	delete(task, "pending_since")
	require.Equal(t, map[string]string{
		"state": "pending", "timeout": "1800", "deadline": "0",
		"msg": "\x0a\x01t\x12\x02\x00\xff\x1a\x01a\x22\x04mail\x28\x19\x40\x88\x0e",
	}, task)

	r.add(p, enqueue.Job{Task: "t", ID: "b", Due: due, Tries: 1, Timeout: time.Millisecond})
	require.Equal(t, map[string]string{
		"state": "scheduled", "timeout": "1", "deadline": "0", "msg": "\x0a\x01t\x1a\x01b\x22\x04mail\x40\x01",
	}, r.hash(r.hashPrefix+"b"))
	require.Equal(t, []string{"b", "2051319846"}, r.texts("ZRANGE", r.sorted, "0", "-1", "WITHSCORES"))
}

func TestAsynqRetentionIsInTheMessage(t *testing.T) {
	r := newRig(t, asynq)
	p := r.own(enqueue.NewAsynq(r.client, enqueue.AsynqOptions{Queue: "mail", Retention: 99*time.Second + 1}))
	r.add(p, enqueue.Job{Task: "t", ID: "a"})
	require.Equal(t, "\x0a\x01t\x1a\x01a\x22\x04mail\x28\x19\x40\x88\x0e\x60\x64", r.hash(r.hashPrefix + "a")["msg"])
	requireFieldError(t, "Retention", second(enqueue.NewAsynq(r.client, enqueue.AsynqOptions{Retention: -1})))
}

func TestAsynqRefusesARetentionBeyond68Years(t *testing.T) {
	r := newRig(t, asynq)
	requireFieldError(t, "Retention", second(enqueue.NewAsynq(r.client, enqueue.AsynqOptions{Retention: math.MaxInt64})))
}

func TestAsynqQueuesTheIDWhateverAnInterceptorMakesOfTheKeys(t *testing.T) {
	r := newRig(t, asynq)
	c := r.client.WithInterceptors(redis.Interceptor{Key: func(_ context.Context, key string) string { return key + ":test" }})
	r.add(r.own(r.open(c, "mail", redis.ProducerOptions{})), enqueue.Job{Task: "t", ID: "order-12345"})
	require.Equal(t, []string{"order-12345"}, r.texts("LRANGE", "asynq:{mail}:pending:test", "0", "-1"))
}
