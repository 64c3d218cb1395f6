package services

import (
	"context"
	"crypto/tls"
	"flag"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/redis"
)

var binDir = flag.String("services.bin", "", "directory with jobsub and fdproxy; also test these and Kvrocks, as make managed does")

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// hang bounds every wait.
const hang = 2 * time.Minute

// A feature returns the error that a user would get. It fails the test if the server's contents are wrong.
type feature func(*testing.T, *Service) error

var features = map[string]feature{
	"client": useClient, "cache": useCache, "list": produceList, "stream": produceStream, "script": produceScript,
	"sidekiq": sidekiq, "sidekiq-scheduled": sidekiqScheduled, "celery": celery, "asynq": asynq, "rq": rq,
	"bullmq": bullmq(0, "LLEN", "wait"), "bullmq-priority": bullmq(7, "ZCARD", "prioritized"), "bullmq-delayed": bullmq(0, "ZCARD", "delayed"),
	"worker": worker(0), "worker-parking": worker(time.Hour),
}

// programs are the features that need -services.bin.
var programs = map[string]feature{
	"jobsub-list":         jobsub("list=q", "LLEN", "q", "--idempotent"),
	"jobsub-stream":       jobsub("stream=q", "XLEN", "q", "--idempotent"),
	"jobsub-plain":        jobsub("list=q", "LLEN", "q", "--idempotent=false"),
	"jobsub-plain-ids":    jobsub("list={q}", "LLEN", "{q}", "--idempotent=false", "--id-column", "id"),
	"jobsub-list-ids":     jobsub("list={q}", "LLEN", "{q}", "--idempotent", "--id-column", "id"),
	"jobsub-stream-ids":   jobsub("stream={q}", "XLEN", "{q}", "--idempotent", "--id-column", "id"),
	"jobsub-untagged-ids": jobsub("stream=q", "XLEN", "q", "--idempotent", "--id-column", "id"),
	"jobsub-sidekiq":      jobsub("sidekiq=q&task=T&args=list", "LLEN", "queue:q"),
	"fdproxy":             fdproxy,
}

// causes holds, for each feature that a service cannot support, a text that its error must have.
type causes map[string]string

// inCluster lists the frameworks that support no cluster.
var inCluster = causes{"sidekiq": "Cluster", "sidekiq-scheduled": "Cluster", "jobsub-sidekiq": "Cluster", "celery": "Cluster", "rq": "Cluster"}

// The table in docs/redis/SERVERS.md follows this one.
var all = []struct {
	name   string
	start  func(testing.TB) *Service
	causes causes
}{
	{"Kvrocks", Kvrocks, causes{"cache": "lacks CLIENT TRACKING", "bullmq": "XTRIM", "bullmq-priority": "XTRIM", "bullmq-delayed": "XTRIM"}},
	{"Dragonfly", Dragonfly, nil},
	{"Garnet", Garnet, nil},
	{"Serverless", Serverless, inCluster},
	{"ShardedEndpoint", ShardedEndpoint, causes{"rq": "CROSSSLOT", "sidekiq-scheduled": "CROSSSLOT", "jobsub-untagged-ids": "CROSSSLOT"}},
	{"AzureCluster", AzureCluster, inCluster},
	{"Envoy", Envoy, causes{"cache": "needs RESP3", "worker": "unknown command 'X", "worker-parking": "unknown command 'X"}},
	{"Upstash", Upstash, nil},
}

// Each feature works on each service, or fails with an error that names the cause, and not by a timeout.
func TestPairs(t *testing.T) {
	t.Parallel()
	chosen := maps.Clone(features)
	if *binDir != "" {
		maps.Copy(chosen, programs)
	}
	for _, service := range all {
		t.Run(service.name, func(t *testing.T) {
			if service.name == "Kvrocks" && *binDir == "" {
				t.Skip("make managed runs it")
			}
			t.Parallel()
			running := service.start(t)
			for _, name := range slices.Sorted(maps.Keys(chosen)) {
				t.Run(name, func(t *testing.T) {
					if service.name == "Kvrocks" && strings.HasPrefix(name, "worker") {
						t.Skip("consumers do not work on Kvrocks")
					}
					s := *running
					s.tb = t
					s.Ask("FLUSHALL")
					err := chosen[name](t, &s)
					if cause := service.causes[name]; cause != "" {
						require.ErrorContains(t, err, cause)
						require.NotErrorIs(t, err, context.DeadlineExceeded)
						require.NotErrorIs(t, err, fdengine.ErrTimeout)
					} else {
						require.NoError(t, err)
					}
				})
			}
		})
	}
}

func bounded(t *testing.T) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), hang)
	t.Cleanup(cancel)
	return ctx
}

// options sets a MaxOutage with which a call that does not fail at once reaches its deadline.
func (s *Service) options() redis.Options {
	o := redis.Options{Addr: s.Addr, DialTimeout: hang, Engine: fdengine.Options{MaxOutage: 2 * hang}}
	if s.Roots != nil {
		o.TLS = &tls.Config{RootCAs: s.Roots, ServerName: "localhost"}
	}
	return o
}

func open(t *testing.T, o redis.Options) *redis.Client {
	c, err := redis.Open(bounded(t), o)
	require.NoError(t, err)
	t.Cleanup(func() { closeClient(c) })
	return c
}

func closeClient(c *redis.Client) {
	c.Close()
	<-c.Done()
}
