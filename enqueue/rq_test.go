package enqueue_test

import (
	"compress/zlib"
	"io"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/enqueue"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
	"github.com/fdengine/fullduplex/redis"
)

// rqJob returns the hash of a job with its data decompressed, and NOW in place of the times.
func (r *rig) rqJob(id string) map[string]string {
	job := r.hash("rq:job:" + id)
	z, err := zlib.NewReader(strings.NewReader(job["data"]))
	require.NoError(r.t, err)
	data, err := io.ReadAll(z)
	require.NoError(r.t, err)
	job["data"] = string(data)
	for field, value := range job {
		if strings.HasSuffix(field, "_at") {
			require.NoError(r.t, second(time.Parse("2006-01-02T15:04:05.000000Z", value)))
			job[field] = "NOW"
		}
	}
	return job
}

func TestRQStoresAHash(t *testing.T) {
	r := newRig(t, rq)
	r.add(r.producer(), enqueue.Job{Task: "a.b", ID: "a", Args: []any{true}})
	require.Equal(t, map[string]string{
		"data": "\x80\x02(X\x03\x00\x00\x00a.bN(\x88t(dt.", "status": "queued", "origin": "mail", "description": "a.b(true)", "timeout": "180",
		"created_at": "NOW", "enqueued_at": "NOW",
	}, r.rqJob("a"))
	require.Equal(t, []string{"rq:queue:mail"}, r.texts("SMEMBERS", "rq:queues"))

	long := strings.Repeat("x", 200_000)
	p := r.own(enqueue.NewRQ(r.client, enqueue.RQOptions{Queue: "mail", JSON: true}))
	r.add(p, enqueue.Job{Task: "f", ID: "b", Kwargs: map[string]any{"k": long}, Due: due, Tries: 3, Timeout: time.Minute})
	require.Equal(t, map[string]string{
		"data": `["f",null,[],{"k":"` + long + `"}]`, "status": "scheduled", "origin": "mail", "timeout": "60",
		"description": `f(k="` + long[:74] + "...)", "created_at": "NOW", "retries_left": "2",
	}, r.rqJob("b"))
	require.Equal(t, []string{"b", "2051319846"}, r.texts("ZRANGE", r.sorted, "0", "-1", "WITHSCORES"))
}

// The prefix replaces "rq" in every key, and in the set of queues.
func TestRQPrefixNamesAllKeys(t *testing.T) {
	t.Parallel()
	for prefix, cluster := range map[string]bool{"shop": false, `a'\1"` + "\n": false, "{rq}": true} {
		s := testserver.StartRedis(t, testserver.RedisOptions{Cluster: cluster})
		r := &rig{t: t, witness: s.Witness(), client: connect(t, redis.Options{Addr: s.Addr()})}
		p := r.own(enqueue.NewRQ(r.client, enqueue.RQOptions{Queue: "mail", Prefix: prefix}))
		r.add(p, enqueue.Job{Task: "f", ID: "a"})
		r.add(p, enqueue.Job{Task: "f", ID: "b", Due: due})
		r.add(p, enqueue.Job{Task: "f", ID: "c", Queue: "sms"})
		require.NoError(t, second(p.Shutdown(bg)))

		var want []string
		for _, key := range strings.Fields("job:a job:b job:c queue:mail queue:sms queues scheduled:mail") {
			want = append(want, prefix+":"+key)
		}
		require.Equal(t, want, slices.Sorted(slices.Values(r.texts("KEYS", "*"))))
		require.ElementsMatch(t, want[3:5], r.texts("SMEMBERS", prefix+":queues"))
		require.Equal(t, []string{"a"}, r.texts("LRANGE", prefix+":queue:mail", "0", "-1"))

		_, err := enqueue.NewRQ(r.client, enqueue.RQOptions{Queue: "{mail}", Prefix: "shop"})
		require.Equal(t, cluster, err != nil, "only a hash tag in the prefix covers the jobs' keys")
	}
}
