package target_test

import (
	"context"
	"fmt"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/testserver"
	"github.com/fdengine/fullduplex/jobs/cmd/jobsub/internal/target"
)

func redisURL(r *testserver.Redis, kind, name string) string {
	return "redis://" + r.Addr() + "/0?" + kind + "=" + name
}

func streamURL(r *testserver.Redis, name string) string { return redisURL(r, "stream", name) }
func listURL(r *testserver.Redis, name string) string   { return redisURL(r, "list", name) }

func tubeURL(p *testserver.Process, tube string) string {
	return "beanstalk://" + p.Addr() + "/" + tube
}

func numbered(n int) string {
	var b strings.Builder
	for i := range n {
		fmt.Fprintf(&b, "job %d\n", i)
	}
	return b.String()
}

// streamJobs reads a stream directly from the server and counts the copies of each payload.
func streamJobs(t *testing.T, r *testserver.Redis, name string) map[string]int {
	t.Helper()
	jobs := map[string]int{}
	for after := "-"; ; {
		v, err := r.Do("XRANGE", name, after, "+", "COUNT", "5000")
		require.NoError(t, err)
		entries := v.([]any)
		for _, e := range entries {
			parts := e.([]any)
			after = "(" + parts[0].(string)
			fields := parts[1].([]any)
			require.Equal(t, []any{"id", "queue", "payload"}, []any{fields[0], fields[2], fields[4]})
			jobs[fields[5].(string)]++
		}
		if len(entries) == 0 {
			return jobs
		}
	}
}

// listJobs counts the copies of each element of a list.
func listJobs(t *testing.T, r *testserver.Redis, name string) map[string]int {
	t.Helper()
	v, err := r.Do("LRANGE", name, "0", "-1")
	require.NoError(t, err)
	jobs := map[string]int{}
	for _, e := range v.([]any) {
		jobs[e.(string)]++
	}
	return jobs
}

func listOrStreamJobs(t *testing.T, r *testserver.Redis, kind, name string) map[string]int {
	t.Helper()
	if kind == "list" {
		return listJobs(t, r, name)
	}
	return streamJobs(t, r, name)
}

// tubeJobs reserves all jobs in a tube and counts the copies of each body.
func tubeJobs(t *testing.T, p *testserver.Process, tube string) map[string]int {
	t.Helper()
	return testserver.AskTubes(t, p.Addr()).Count(tube)
}

// open opens a target that is closed when the test ends.
func open(t *testing.T, spec string, o target.Options) target.Target {
	t.Helper()
	return openAll(t, []string{spec}, o)
}

func openAll(t *testing.T, specs []string, o target.Options) target.Target {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), 20*time.Second)
	defer cancel()
	to, err := target.Open(ctx, specs, o)
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, to.Close()) })
	return to
}

// escaped escapes s for use in a URL query.
func escaped(s string) string { return url.QueryEscape(s) }
