package target_test

import (
	"bytes"
	"context"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/carry"
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/relay"
	"github.com/fdengine/fullduplex/internal/testrig/reuse"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
	"github.com/fdengine/fullduplex/jobs/cmd/jobsub/internal/submit"
	"github.com/fdengine/fullduplex/jobs/cmd/jobsub/internal/target"
)

// outcomeOf passes the outcome of one job to a channel.
type outcomeOf chan error

func (o outcomeOf) Done(_ *submit.Ticket, err error) { o <- err }

// pushWaiting submits the payloads with MayHold set, so that the target can batch them, and then
// flushes. It returns the jobs' tickets and outcomes.
func pushWaiting(t *testing.T, to target.Target, payloads []string) (tickets []*submit.Ticket, outcomes []error) {
	var waits []outcomeOf
	for i, payload := range payloads {
		job := submit.Job{Line: int64(i + 1), ID: []byte("i"), Queue: []byte("q"), Payload: []byte(payload), JSON: true}
		ticket, done := &submit.Ticket{Line: job.Line, Traits: to.Traits(job), MayHold: true}, make(outcomeOf, 1)
		require.NoError(t, to.Submit(t.Context(), job, ticket, done))
		reuse.Overwrite(job.Payload) // the reader reuses its buffer
		tickets, waits = append(tickets, ticket), append(waits, done)
	}
	to.Flush(t.Context())
	for _, done := range waits {
		outcomes = append(outcomes, <-done)
	}
	return tickets, outcomes
}

// sized returns n different payloads of the given size.
func sized(n, size int) (payloads []string) {
	for i := range n {
		payloads = append(payloads, fmt.Sprintf(`"%0*d"`, size-2, i))
	}
	return payloads
}

func TestSharedPushLimits(t *testing.T) {
	t.Parallel()
	s := testserver.StartRedis(t, testserver.RedisOptions{})
	const envelope = len(`{"id":"i","queue":"q","payload":}`)
	between := func(size int) []string { return []string{"1", sized(1, size)[0], "2"} }
	for name, tc := range map[string]struct {
		params   string
		payloads []string
		pushes   int
	}{
		"128 jobs":             {"", sized(128, 8), 1},
		"129 jobs":             {"", sized(129, 8), 2},
		"16 KiB":               {"", sized(16, 1<<10), 1},
		"a byte more":          {"", append(sized(16, 1<<10), "1"), 2},
		"8 KiB":                {"", between(8 << 10), 1},
		"above 8 KiB":          {"", between(8<<10 + 1), 3},
		"16 KiB as jobs":       {"&body=job", sized(16, 1<<10-envelope), 1},
		"more as jobs":         {"&body=job", sized(16, 1<<10-envelope+1), 2},
		"above 8 KiB as a job": {"&body=job", between(8<<10 - envelope + 1), 3},
	} {
		s.Text("FLUSHALL")
		s.Text("CONFIG", "RESETSTAT")
		to := open(t, redisURL(s, "list", "in")+tc.params, target.Options{Plain: true})
		_, outcomes := pushWaiting(t, to, tc.payloads)
		require.Equal(t, make([]error, len(tc.payloads)), outcomes, name)
		require.Equal(t, tc.pushes, calls(s, "rpush"), name)
		var got []string
		require.NoError(t, to.ReadBack(t.Context(), func(_, _, payload []byte) { got = append(got, string(payload)) }))
		require.Equal(t, tc.payloads, got, name)
	}
}

func TestRefusedPushFailsAllItsJobs(t *testing.T) {
	t.Parallel()
	for fault, want := range map[string]string{
		"SET in text":            "WRONGTYPE",
		"CONFIG SET maxmemory 1": "OOM",
		"ACL SETUSER u -rpush":   "needs permission",
	} {
		s := testserver.StartRedis(t, testserver.RedisOptions{})
		s.Text("ACL", "SETUSER", "u", "on", ">pw", "~in", "+rpush")
		to := open(t, "redis://u:pw@"+s.Addr()+"?list=in", target.Options{Plain: true, Retries: 3})
		s.Text(strings.Fields(fault)...)
		before := to.Engine().Accepted
		tickets, outcomes := pushWaiting(t, to, sized(5, 8))
		for i, err := range outcomes {
			require.ErrorContains(t, err, want)
			require.Equal(t, carry.Answered, fdengine.FateOf(err))
			require.Equal(t, 1, tickets[i].Sends)
		}
		require.EqualValues(t, 1, to.Engine().Accepted-before, fault)
	}
}

// A push without a reply is resent whole or not at all, and later jobs share a push again.
func TestUnansweredPushIsNeverSplit(t *testing.T) {
	t.Parallel()
	s := testserver.StartRedis(t, testserver.RedisOptions{})
	for _, tc := range []struct{ retries, cuts, sends int }{{0, 1, 1}, {-1, 1, 1}, {2, 1, 2}, {2, 3, 3}} {
		s.Text("FLUSHALL")
		s.Text("CONFIG", "RESETSTAT")
		var cuts atomic.Int64
		link := relay.Start(t, s.Addr(), relay.Options{OnLink: func(l *relay.Link) {
			var pushed atomic.Bool
			l.SetFilter(relay.Requests, func(_ context.Context, data []byte) []byte {
				pushed.Store(bytes.Contains(data, []byte("RPUSH")))
				return data
			})
			l.SetFilter(relay.Replies, func(_ context.Context, data []byte) []byte {
				if pushed.Load() && cuts.Add(1) <= int64(tc.cuts) {
					l.Cut()
					return nil
				}
				return data
			})
		}})
		to := open(t, "redis://"+link.Addr()+"?list=in&max_retry_backoff=10ms", target.Options{Plain: true, Retries: tc.retries})
		tickets, outcomes := pushWaiting(t, to, sized(5, 8))
		for i, err := range outcomes {
			if tc.sends > tc.cuts {
				require.NoError(t, err, tc)
				require.True(t, tickets[i].Resent, tc)
			} else {
				require.Equal(t, carry.MaybeExecuted, fdengine.FateOf(err), tc)
			}
			require.Equal(t, tc.sends, tickets[i].Sends, tc)
		}
		_, outcomes = pushWaiting(t, to, sized(5, 8))
		require.Equal(t, make([]error, 5), outcomes, tc)
		require.Equal(t, tc.sends+1, calls(s, "rpush"), tc)
		require.Equal(t, 5*(tc.sends+1), s.Int("LLEN", "in"), tc)
	}
}

// The script of an idempotent run pushes the new jobs of a batch together.
func TestIDBatchPushesOnce(t *testing.T) {
	t.Parallel()
	s := testserver.StartRedis(t, testserver.RedisOptions{})
	s.Text("SADD", "in:ids", "job-3")
	a := submitted(t, open(t, redisURL(s, "list", "in"), target.Options{Idempotent: true}), idJobs(3000)+idJob(7))
	require.Equal(t, []int64{3001, 2, 0}, []int64{a.Answered, a.Known, a.Failed})
	require.Equal(t, 2999, s.Int("LLEN", "in"))
	require.LessOrEqual(t, calls(s, "rpush"), calls(s, "eval"))
}

// A refused push leaves none of its ids behind, and removes no id that was known.
func TestIDBatchUndoesARefusedPush(t *testing.T) {
	t.Parallel()
	s := testserver.StartRedis(t, testserver.RedisOptions{})
	s.Text("SADD", "in:ids", "job-1", "job-3")
	to := open(t, redisURL(s, "list", "in"), target.Options{Idempotent: true})
	s.Text("SET", "in", "text")
	a := submitted(t, to, idJob(1)+idJob(2)+idJob(2)+idJob(4)+idJob(5))
	require.Equal(t, []int64{5, 1, 4}, []int64{a.Answered, a.Known, a.Failed})
	require.Equal(t, 2, s.Int("SCARD", "in:ids"))
	require.Equal(t, 2, s.Int("SISMEMBER", "in:ids", "job-1")+s.Int("SISMEMBER", "in:ids", "job-3"))
}
