package enqueue_test

import (
	"compress/zlib"
	"io"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/enqueue"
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
