package dropin_test

import (
	"fmt"
	"net"
	"strings"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/relay"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
)

const pushScript = "return redis.call('RPUSH', KEYS[1], ARGV[1])"

// pushPipeline pushes the jobs by a script, or only every nth of them and the others by RPUSH.
func pushPipeline(t *testing.T, rdb *goredis.Client, jobs []string, nth int) error {
	ctx := t.Context()
	_, err := rdb.Pipelined(ctx, func(p goredis.Pipeliner) error {
		for i, job := range jobs {
			if i%nth == 0 {
				p.Eval(ctx, pushScript, []string{"q"}, job)
			} else {
				p.RPush(ctx, "q", job)
			}
		}
		return nil
	})
	return err
}

func makeJobs(n, padding int) (jobs []string) {
	for i := range n {
		jobs = append(jobs, fmt.Sprint(i, strings.Repeat("x", padding)))
	}
	return jobs
}

// go-redis resends a pipeline whose first reply is a refusal, so no part of it may have run.
func TestPipelineIsStoredOnceInASwitchover(t *testing.T) {
	t.Parallel()
	for name, row := range map[string]struct{ jobs, padding, nth int }{
		"scripts":            {200, 0, 1},
		"one script":         {200, 0, 200},
		"mixed":              {200, 0, 2},
		"more than is taken": {200, 4000, 1},
	} {
		t.Run(name, func(t *testing.T) {
			former, next := testserver.StartRedis(t, testserver.RedisOptions{}), testserver.StartRedis(t, testserver.RedisOptions{})
			endpoint := relay.Start(t, former.Addr(), relay.Options{})
			rdb := goredis.NewClient(&goredis.Options{Addr: endpoint.Addr(), Dialer: dialer(t).DialContext, ReadTimeout: time.Minute})
			defer rdb.Close()
			require.NoError(t, rdb.Ping(t.Context()).Err())

			host, port, _ := net.SplitHostPort(next.Addr())
			former.Text("REPLICAOF", host, port)
			endpoint.SetBackend(next.Addr())

			jobs := makeJobs(row.jobs, row.padding)
			require.NoError(t, pushPipeline(t, rdb, jobs, row.nth))
			require.Equal(t, len(jobs), next.Int("LLEN", "q"))
			require.Equal(t, jobs, rdb.LRange(t.Context(), "q", 0, -1).Val())
		})
	}
}

func TestLastingRefusalOfAPipelineIsNamed(t *testing.T) {
	t.Parallel()
	testserver.NeedVersion(t, 7, 0) // earlier servers let a script write without replicas
	s := testserver.StartRedis(t, testserver.RedisOptions{})
	s.Text("CONFIG", "SET", "min-replicas-to-write", "1")
	rdb := goredis.NewClient(&goredis.Options{Addr: s.Addr(), Dialer: dialer(t).DialContext, ReadTimeout: time.Minute})
	defer rdb.Close()

	require.ErrorContains(t, pushPipeline(t, rdb, makeJobs(600, 0), 1), "NOREPLICAS")
	require.Zero(t, s.Int("LLEN", "q"))
}
