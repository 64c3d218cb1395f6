package target_test

import (
	"context"
	"fmt"
	"io"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/memnet"
	"github.com/fdengine/fullduplex/internal/testrig/relay"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
	"github.com/fdengine/fullduplex/jobs/cmd/jobsub/internal/submit"
	"github.com/fdengine/fullduplex/jobs/cmd/jobsub/internal/target"
)

// calls returns how often the server has run a command.
func calls(s *testserver.Redis, command string) (n int) {
	_, stats, _ := strings.Cut(s.Text("INFO", "commandstats"), "cmdstat_"+command+":")
	_, _ = fmt.Sscanf(stats, "calls=%d", &n) // a command that never ran is not listed
	return n
}

// Batches keep the order of jobs of all kinds and sizes, and need only the documented permissions.
func TestBatchesKeepOrderWithFewCommands(t *testing.T) {
	t.Parallel()
	s := testserver.StartRedis(t, testserver.RedisOptions{})
	s.Text("ACL", "SETUSER", "u", "on", ">pw", "~in", "~in:ids", "+eval", "+evalsha", "+sadd", "+srem", "+rpush", "+xadd")
	var in strings.Builder
	var want []string
	for i := range 1000 {
		payload := fmt.Sprint(i)
		if i%300 == 7 {
			payload += strings.Repeat("0", 40<<10)
		}
		want = append(want, payload)
		if i/250 == 1 {
			fmt.Fprintf(&in, "{\"payload\":%s}\n", payload)
		} else {
			fmt.Fprintf(&in, "{\"id\":%d,\"payload\":%s}\n{\"id\":%[1]d,\"payload\":-1}\n", i, payload)
		}
	}
	for _, kind := range []string{"list", "stream"} {
		s.Text("FLUSHALL")
		s.Text("CONFIG", "RESETSTAT")
		witness := open(t, redisURL(s, kind, "in"), target.Options{Plain: true})
		a := submitted(t, open(t, "redis://u:pw@"+s.Addr()+"?"+kind+"=in", target.Options{Plain: true}), in.String())
		require.Equal(t, []int64{1750, 1500, 750, 0}, []int64{a.Answered, a.Once, a.Known, a.Failed})
		require.Less(t, calls(s, "eval")+calls(s, "evalsha"), 50)
		var got []string
		require.NoError(t, witness.ReadBack(t.Context(), func(_, _, payload []byte) { got = append(got, string(payload)) }))
		require.Equal(t, want, got)
	}
}

// A known id is acknowledged although the jobs around it are refused, and the duplicate of a
// refused job is refused too.
func TestBatchHasAnOutcomePerJob(t *testing.T) {
	t.Parallel()
	s := testserver.StartRedis(t, testserver.RedisOptions{})
	for _, tc := range []struct {
		kind, fault string
		once, known int64
	}{
		{"list", "SET in text", 1, 1},
		{"stream", "SET in text", 1, 1},
		{"stream", "XADD in 18446744073709551615-18446744073709551614 room one", 2, 1},
		{"list", "CONFIG SET maxmemory 1", 0, 0},
	} {
		s.Text("FLUSHALL")
		s.Text("SADD", "in:ids", "job-3")
		to := open(t, redisURL(s, tc.kind, "in"), target.Options{Plain: true})
		s.Text(strings.Fields(tc.fault)...)
		a := submitted(t, to, idJob(1)+idJob(2)+idJob(2)+idJob(3)+idJob(4))
		require.Equal(t, []int64{5, 5 - tc.once, tc.once, tc.known}, []int64{a.Answered, a.Failed, a.Once, a.Known}, tc)
		require.EqualValues(t, 1+tc.once-tc.known, s.Int("SCARD", "in:ids"), tc)
	}
}

// withholdResults stops the link's replies at the first reply to a batch.
func withholdResults(l *relay.Link) {
	stopped := false
	l.SetFilter(relay.Replies, func(_ context.Context, data []byte) []byte {
		stopped = stopped || strings.Contains(string(data), ":1\r\n:1\r\n")
		if stopped {
			return nil
		}
		return data
	})
}

// Jobs wait neither for replies, nor for more input, nor for the next job that the rate allows.
func TestBatchesAreNotHeld(t *testing.T) {
	t.Parallel()
	s := testserver.StartRedis(t, testserver.RedisOptions{})
	for name, tc := range map[string]struct {
		rate       float64
		jobs, want int
	}{"window": {0, 1100, 1000}, "pipe": {0, 3, 3}, "rate": {1e-4, 3, 1}} {
		t.Run(name, func(t *testing.T) {
			link := relay.Start(t, s.Addr(), relay.Options{Direct: true, OnLink: withholdResults})
			to := open(t, "redis://"+link.Addr()+"?read_timeout=1h&list="+name, target.Options{Plain: true})
			r, err := submit.New(submit.Options{Format: submit.FormatNDJSON, Window: 1000, Rate: tc.rate, Drain: -1})
			require.NoError(t, err)
			var running sync.WaitGroup
			defer running.Wait()
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			in, w := io.Pipe()
			running.Go(func() { _, _ = r.Run(ctx, in, to) })
			running.Go(func() { _, _ = io.WriteString(w, idJobs(tc.jobs)) })
			require.Eventually(t, func() bool { return s.Int("LLEN", name) == tc.want }, time.Minute, time.Millisecond)
		})
	}
}

// Jobs with ids arrive once over connections that are cut, even if none carries a whole batch.
func TestBatchesSurviveCuts(t *testing.T) {
	t.Parallel()
	s := testserver.StartRedis(t, testserver.RedisOptions{})
	for limit, jobs := range map[int64]int{3 << 10: 10, 50 << 10: 400} {
		link := relay.Start(t, s.Addr(), relay.Options{OnLink: func(l *relay.Link) {
			l.Lanes(relay.Requests)[0].CutAfter(limit, memnet.Cut{})
		}})
		var in strings.Builder
		for i := range jobs {
			fmt.Fprintf(&in, "{\"id\":%d,\"payload\":\"%0500[1]d\"}\n", i)
		}
		s.Text("FLUSHALL")
		a := submitted(t, open(t, "redis://"+link.Addr()+"?list=in&max_retry_backoff=10ms", target.Options{Plain: true}), in.String())
		require.EqualValues(t, jobs, a.Once, a)
		require.Equal(t, jobs, s.Int("LLEN", "in"))
		require.Len(t, listJobs(t, s, "in"), jobs)
	}
}
