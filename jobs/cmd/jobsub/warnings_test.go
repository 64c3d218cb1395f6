package main

import (
	"bytes"
	"context"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/relay"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
)

const oneJob = `{"payload":1}`

// addWorker stores what a worker of that queue records. "make frameworks" checks the real ones.
func (r *frameworkRig) addWorker(queue string) {
	for _, command := range map[string][][]string{
		"sidekiq": {{"SADD", "processes", "dead", queue}, {"HSET", queue, "info", `{"queues":["` + queue + `"]}`}},
		"celery":  {{"SADD", "_kombu.binding.celery", "key\x06\x16\x06\x16" + queue}},
		"asynq":   {{"ZADD", "asynq:servers", "1", queue}, {"SET", queue, "\x10\x01\x2a\x08\x0a\x04" + queue + "\x10\x01"}},
		"bullmq":  {{"HSET", "bull:" + queue + ":meta", "opts.maxLenEvents", "10"}},
		"rq":      {{"SADD", "rq:workers", queue}, {"SADD", "rq:workers:" + queue, queue}, {"HSET", queue, "queues", queue}},
		"set":     {{"ZADD", map[string]string{"mail": "hooks:{hooks}:queues", "news": "news:{news}:queues"}[queue], "1", queue}},
	}[r.name] {
		r.server.Text(command...)
	}
}

func TestAQueueWithoutWorkersGetsAWarning(t *testing.T) {
	eachFramework(t, func(t *testing.T, r *frameworkRig) {
		r.addWorker("news")
		for range 2 { // what the first run writes is no evidence
			s, errs := r.submit(oneJob)
			require.Zero(t, s.Exit)
			require.Contains(t, errs, `warning: no worker is known for the queue "mail"`)
			require.Equal(t, r.name != "bullmq" && !r.isStream(), strings.Contains(errs, `Queues with workers: "news"`), errs)
		}
		_, errs := r.submit(oneJob, "--verify")
		require.NotContains(t, errs, "warning")

		r.server.Text("ACL", "SETUSER", "app", "on", ">secret", "~*", "+@all", "-smembers", "-zrange", "-exists", "-scard", "-zcount", "-info")
		to := r.to
		r.to = strings.Replace(to, "://", "://app:secret@", 1)
		s, errs := r.submit(oneJob)
		require.Zero(t, s.Exit)
		require.NotContains(t, errs, "warning")

		r.to = to
		r.addWorker("mail")
		_, errs = r.submit(oneJob)
		require.NotContains(t, errs, "warning")
		require.NotRegexp(t, "cmdstat_(scan|keys):", r.server.Text("INFO", "commandstats"))
	})
}

func TestAWrongSeparatorGetsAWarning(t *testing.T) {
	t.Parallel()
	r := newFrameworkRig(t, "celery")
	r.server.Text("SADD", "_kombu.binding.mail", "mail||mail")
	r.to += "&priority=3"
	_, errs := r.submit(oneJob)
	require.Contains(t, errs, "use priority_sep=%7C")
	r.to += "&priority_sep=%7C"
	_, errs = r.submit(oneJob)
	require.NotContains(t, errs, "warning")
	require.Equal(t, 1, r.server.Int("LLEN", "mail|3"))
}

func TestThePolicyIsThatOfTheQueuesMaster(t *testing.T) {
	t.Parallel()
	nodes := testserver.StartCluster(t)
	evicting := nodes.Master(nodes.Nodes[0].Int("CLUSTER", "KEYSLOT", "a"))
	evicting.Text("CONFIG", "SET", "maxmemory-policy", "allkeys-lru")
	evicting.Text("CONFIG", "SET", "maxmemory", "1gb")
	for _, key := range []string{"a", "b", "c"} { // one on each master
		for _, mode := range []string{"--idempotent=true", "--idempotent=false"} {
			_, _, errs := jobsub(oneJob, "submit", mode, "--to", "redis://"+evicting.Addr()+"?list="+key)
			require.Equal(t, key == "a", strings.Contains(errs, "--allow-eviction"), errs)
		}
	}
}

// The server evicts each lane either before its first use, or before its first jobs.
func TestLanesThatVanishAreNamedAsTheCause(t *testing.T) {
	t.Parallel()
	for _, trigger := range []string{"replicate_commands", "<1>"} {
		t.Run(trigger, func(t *testing.T) {
			t.Parallel()
			server := testserver.StartRedis(t, testserver.RedisOptions{})
			link := relay.Start(t, server.Addr(), relay.Options{OnLink: func(l *relay.Link) {
				l.SetFilter(relay.Requests, func(_ context.Context, data []byte) []byte {
					if bytes.Contains(data, []byte(trigger)) {
						server.Text("FLUSHALL")
					}
					return data
				})
			}})
			var errs string
			testserver.EscalateAfterPause(t, time.Second, func(outage time.Duration) bool {
				var code int
				code, _, errs = jobsub(`{"payload":"<1>"}`, "submit", "--idempotent", "--max-outage", outage.String(), "--to", "redis://"+link.Addr()+"?list=a")
				t.Log(errs)
				require.Equal(t, exitFailed, code)
				return strings.Contains(errs, "evicts")
			})
			require.NotContains(t, errs, "deadline exceeded")
		})
	}
}
