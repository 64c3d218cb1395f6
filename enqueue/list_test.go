package enqueue_test

import (
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/enqueue"
	"github.com/fdengine/fullduplex/internal/testrig/interpose"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
	"github.com/fdengine/fullduplex/redis"
)

func TestAListGetsItsPayloadsUnchangedAndInOrder(t *testing.T) {
	r := newRig(t, framework{})
	r.do("ACL", "SETUSER", "app", "resetkeys", "~mail*", "-@all", "+eval", "+get", "+set", "+pexpire", "+rpush", "+lpush", "+llen")
	payloads := []string{"a", "", "\x00\xff\r\n", "same", "same", strings.Repeat("x", 2000)}
	for _, o := range []enqueue.ListOptions{{}, {Left: true}, {Remember: time.Hour}, {Left: true, Remember: time.Hour}} {
		r.do("FLUSHALL")
		o.Queue, o.Producer.Lanes = "mail", 1
		p := r.own(enqueue.NewList(r.client, o))
		for _, queue := range []string{"", "mail:north"} {
			for _, text := range payloads {
				payload := []byte(text)
				require.NoError(t, p.EnqueueAsync(bg, enqueue.Job{Queue: queue, Payload: payload}, func(id string, err error) {
					assert.NoError(t, err)
					assert.Empty(t, id)
				}))
				clear(payload)
			}
		}
		require.NoError(t, second(p.Shutdown(bg)))

		for _, key := range []string{"mail", "mail:north"} {
			stored := r.texts("LRANGE", key, "0", "-1")
			if o.Left {
				slices.Reverse(stored)
			}
			require.Equal(t, payloads, stored, "%s, %+v", key, o)

			n, err := p.Counts(bg, key)
			require.NoError(t, err)
			require.Equal(t, enqueue.Counts{Waiting: int64(len(payloads))}, n)
		}
		require.Len(t, r.keys(), 2)
	}
}

func TestAListRefusesWhatItWouldDrop(t *testing.T) {
	r := newRig(t, framework{})
	p := r.own(enqueue.NewList(r.client, enqueue.ListOptions{Queue: "mail"}))
	for field, job := range map[string]enqueue.Job{
		"Task": {Task: "t"}, "ID": {ID: "a"}, "Due": {Due: due}, "Args": {Args: []any{1}}, "Kwargs": {Kwargs: map[string]any{"a": 1}},
		"Tries": {Tries: 2}, "Timeout": {Timeout: time.Second},
	} {
		for _, job.Queue = range []string{"", "sms"} {
			requireFieldError(t, field, second(p.Enqueue(bg, job)))
		}
	}
	require.Empty(t, r.keys())

	requireFieldError(t, "Queue", second(enqueue.NewList(r.client, enqueue.ListOptions{})))
	left := enqueue.ListOptions{Queue: "mail", Producer: redis.ProducerOptions{Left: true}}
	require.ErrorContains(t, second(enqueue.NewList(r.client, left)), "ListOptions.Left")
}

func TestAListRemembersTheIDsOfEachQueue(t *testing.T) {
	t.Parallel()
	for _, cluster := range []bool{false, true} {
		s := testserver.StartRedis(t, testserver.RedisOptions{Cluster: cluster})
		r := &rig{t: t, witness: s.Witness()}
		p := r.own(enqueue.NewList(connect(t, redis.Options{Addr: s.Addr()}), enqueue.ListOptions{Queue: "mail", Remember: time.Hour}))
		for _, key := range []string{"mail", "sms", "{tenant}:sms"} {
			job := enqueue.Job{Queue: key, ID: "a", Payload: []byte("first")}
			require.Equal(t, "a", r.add(p, job))
			require.Equal(t, "first", r.do("LPOP", key))
			require.ErrorIs(t, second(p.Enqueue(bg, job)), enqueue.ErrExists)
			require.Empty(t, r.texts("LRANGE", key, "0", "-1"))
		}

		_, err := p.Enqueue(bg, enqueue.Job{Queue: "a{b"})
		if cluster {
			requireFieldError(t, "Queue", err)
		} else {
			require.NoError(t, err)
		}
	}
}

func TestListsShareBatchesThatAreStoredOnce(t *testing.T) {
	r := newRig(t, framework{})
	r.do("SET", "broken", "a string")
	var scripts atomic.Int32
	addr := interpose.Start(t, r.server.Addr(), func(req interpose.Request) string {
		reply := req.Run()
		if strings.HasPrefix(req.Words[0], "EVAL") && scripts.Add(1)%3 == 0 {
			return ""
		}
		return reply
	})
	p := r.own(enqueue.NewList(connect(t, redis.Options{Addr: addr}), enqueue.ListOptions{Queue: "mail", Producer: redis.ProducerOptions{Lanes: 1}}))
	require.ErrorContains(t, second(p.Enqueue(bg, enqueue.Job{Queue: "broken"})), "WRONGTYPE")

	const lists, each = 200, 3
	r.server.Stop()
	for i := range lists * each {
		job := enqueue.Job{Queue: "list" + strconv.Itoa(i%lists), Payload: []byte(strconv.Itoa(i / lists))}
		require.NoError(t, p.EnqueueAsync(bg, job, func(_ string, err error) { assert.NoError(t, err) }))
	}
	r.server.Cont()
	require.NoError(t, second(p.Shutdown(bg)))

	require.Less(t, p.Stats().Batches, uint64(10))
	require.Positive(t, p.Stats().Deduplicated)
	for i := range lists {
		require.Equal(t, []string{"0", "1", "2"}, r.texts("LRANGE", "list"+strconv.Itoa(i), "0", "-1"))
	}
}
