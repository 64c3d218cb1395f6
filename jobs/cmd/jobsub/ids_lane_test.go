package main

import (
	"bytes"
	"context"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/relay"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
)

// killingRelay kills a run once the server has answered its first request with "job-", and drops that reply.
type killingRelay struct {
	addr     string
	armed    atomic.Bool
	answered chan struct{}
}

func startKillingRelay(t *testing.T, s *testserver.Redis) *killingRelay {
	k := &killingRelay{answered: make(chan struct{}, 1)}
	k.addr = relay.Start(t, s.Addr(), relay.Options{OnLink: func(l *relay.Link) {
		var muted atomic.Bool
		l.SetFilter(relay.Requests, func(_ context.Context, data []byte) []byte {
			if bytes.Contains(data, []byte("job-")) && k.armed.Swap(false) {
				muted.Store(true)
			}
			return data
		})
		l.SetFilter(relay.Replies, func(_ context.Context, data []byte) []byte {
			if !muted.Load() {
				return data
			}
			select {
			case k.answered <- struct{}{}:
			default:
			}
			return nil
		})
	}}).Addr()
	return k
}

func (k *killingRelay) run(t *testing.T, args []string) {
	k.armed.Store(true)
	p := start(t, append([]string{"submit"}, args...)...)
	require.Eventually(t, func() bool { return len(k.answered) > 0 }, testWait, testPoll)
	require.NoError(t, p.Process.Kill())
	p.end(t)
}

// A job in doubt that is resent for its id takes a position in the lane, which no later line may claim.
func TestAKillAmongResentIDsLosesNoLaterLine(t *testing.T) {
	t.Parallel()
	s := testserver.StartRedis(t, testserver.RedisOptions{})
	link, state := startKillingRelay(t, s), filepath.Join(t.TempDir(), "state")
	args := []string{"--to", "redis://" + link.addr + "?list=jobs", "--window", "10", "--resume", state, file(t, script(strings.Repeat("i", 200)))}
	end, errs := submitForSummary(t, append(args, "--limit", "100")...)
	require.Zero(t, end.Exit, errs)
	simulateKillAfter(t, state, 0)

	link.run(t, args)
	end, errs = submitForSummary(t, args...)
	require.Zero(t, end.Exit, errs)
	require.Equal(t, 200, jobCount(s))
}

// A lane also counts the jobs that were dropped for their ids, and --verify must not miss those.
func TestKnownIDsInFlightAreNotLost(t *testing.T) {
	t.Parallel()
	for _, queue := range []string{"list=jobs", "stream=jobs", "bullmq=jobs&task=Deliver", "sidekiq=jobs&task=Deliver&remember=1h"} {
		t.Run(queue, func(t *testing.T) {
			t.Parallel()
			s := testserver.StartRedis(t, testserver.RedisOptions{})
			link := startKillingRelay(t, s)
			input := strings.NewReplacer(`"payload":`, `"payload":[`, "}", "]}").Replace(script(strings.Repeat("i", 20)))
			args := []string{"--to", "redis://" + link.addr + "?" + queue, "--verify", file(t, input)}
			end, errs := submitForSummary(t, args...)
			require.Zero(t, end.Exit, errs)

			args = append(args, "--resume", filepath.Join(t.TempDir(), "state"))
			link.run(t, args)
			for range 2 {
				end, errs = submitForSummary(t, args...)
				require.Zero(t, end.Exit, errs)
			}
		})
	}
}

// Without SREM, the id of a refused job would stay in the set, and a resume would drop the job as known.
func TestJobsWithIDsNeedAllTheirPermissions(t *testing.T) {
	t.Parallel()
	for _, kind := range []string{"list", "stream"} {
		for _, lack := range []string{"-sadd", "-srem", "resetkeys ~jobs ~jobs:producer:*"} {
			t.Run(kind+" "+lack, func(t *testing.T) {
				t.Parallel()
				s := testserver.StartRedis(t, testserver.RedisOptions{})
				setUser := func(rules string) { s.Text(strings.Fields("ACL SETUSER u " + rules)...) }
				setUser("on >pw ~jobs* +eval +get +set +pexpire +rpush +xadd +sadd +srem " + lack)
				args := []string{"--to", "redis://u:pw@" + s.Addr() + "?" + kind + "=jobs",
					"--resume", filepath.Join(t.TempDir(), "state"), file(t, script("iii"))}

				code, _, errs := jobsub("", append([]string{"submit"}, args...)...)
				require.Equal(t, 1, code, errs)
				require.Contains(t, errs, "user u needs permission to SADD and SREM with the key jobs:ids")
				require.Zero(t, s.Int("EXISTS", "jobs", "jobs:ids"))

				setUser("~jobs* +sadd +srem")
				end, errs := submitForSummary(t, args...)
				require.Zero(t, end.Exit, errs)
				require.Equal(t, 3, jobCount(s))
			})
		}
	}
}

func TestARefusedBatchOfMixedJobsIsResumedWhole(t *testing.T) {
	t.Parallel()
	for _, kind := range []string{"list", "stream"} {
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			s := testserver.StartRedis(t, testserver.RedisOptions{})
			input := script(strings.Repeat("in", 50))
			var refuse sync.Once
			addr := editingRelay(t, s, func(requests string) string {
				if strings.Contains(requests, "job-") {
					refuse.Do(func() { s.Text("SET", "jobs", "of another type") })
				}
				return requests
			})
			args := []string{"--to", "redis://" + addr + "?" + kind + "=jobs", "--resume", filepath.Join(t.TempDir(), "state"), file(t, input)}
			end, errs := submitForSummary(t, args...)
			require.EqualValues(t, 100, end.Failed, errs)
			require.Zero(t, s.Int("SCARD", "jobs:ids"))

			s.Int("DEL", "jobs")
			end, errs = submitForSummary(t, append(args, "--verify")...)
			require.Zero(t, end.Exit, errs)
			require.Equal(t, 100, jobCount(s))
			require.Equal(t, 50, s.Int("SCARD", "jobs:ids"))
		})
	}
}

// A job cannot be known without an id that its target compares, so --verify must miss it even if a lane has settled it.
func TestVerifyMissesASettledJobThatCannotBeKnown(t *testing.T) {
	t.Parallel()
	for _, c := range []struct{ queue, key, job string }{
		{"list=jobs", "jobs", `{"payload":"job-1"}`},
		{"sidekiq=jobs&task=Deliver", "queue:jobs", `{"id":"a","payload":["job-1"]}`},
		{"celery=jobs&task=deliver", "jobs", `{"id":"a","payload":["job-1"]}`},
	} {
		t.Run(c.queue, func(t *testing.T) {
			t.Parallel()
			s := testserver.StartRedis(t, testserver.RedisOptions{})
			link := startKillingRelay(t, s)
			args := []string{"--to", "redis://" + link.addr + "?" + c.queue, "--verify", "--resume", filepath.Join(t.TempDir(), "state"),
				file(t, c.job+"\n")}
			link.run(t, args)
			require.Eventually(t, func() bool { return s.Int("DEL", c.key) == 1 }, testWait, testPoll)

			end, errs := submitForSummary(t, args...)
			require.Equal(t, exitFailed, end.Exit, errs)
			require.EqualValues(t, 1, *end.Lost)
		})
	}
}

// The lane shows which jobs in flight were dropped for their ids, so --verify misses exactly the others.
func TestVerifyTellsLostFromKnownJobsInFlight(t *testing.T) {
	t.Parallel()
	for _, c := range []struct{ queue, length, key string }{
		{"list=jobs", "LLEN", "jobs"},
		{"stream=jobs", "XLEN", "jobs"},
		{"asynq=jobs&task=deliver", "LLEN", "asynq:{jobs}:pending"},
		{"bullmq=jobs&task=Deliver", "LLEN", "bull:jobs:wait"},
		{"rq=jobs&task=app.deliver", "LLEN", "rq:queue:jobs"},
		{"sidekiq=jobs&task=Deliver&remember=1h", "LLEN", "queue:jobs"},
	} {
		t.Run(c.queue, func(t *testing.T) {
			t.Parallel()
			s := testserver.StartRedis(t, testserver.RedisOptions{})
			link := startKillingRelay(t, s)
			input := strings.NewReplacer(`"payload":`, `"payload":[`, "}", "]}").Replace(script("iiiiii"))
			args := []string{"--to", "redis://" + link.addr + "?" + c.queue, file(t, input)}
			end, errs := submitForSummary(t, append(args, "--from-line", "2", "--limit", "2")...)
			require.Zero(t, end.Exit, errs)
			require.Equal(t, 1, s.Int("DEL", c.key))

			args = append(args, "--verify", "--resume", filepath.Join(t.TempDir(), "state"))
			link.run(t, args)
			require.Eventually(t, func() bool { return s.Int(c.length, c.key) > 0 }, testWait, testPoll)
			lost := s.Int(c.length, c.key)
			s.Int("DEL", c.key)

			for range 2 {
				end, errs = submitForSummary(t, args...)
				require.Equal(t, exitFailed, end.Exit, errs)
				require.EqualValues(t, lost, *end.Lost, errs)
			}
		})
	}
}

// A lane has only the results of its last batch, so the state must name the dropped jobs of the others.
func TestTheStateNamesDroppedJobsOfEarlierBatches(t *testing.T) {
	t.Parallel()
	s := testserver.StartRedis(t, testserver.RedisOptions{})
	args := []string{"--to", "redis://" + s.Addr() + "?list=jobs", "--window", "4", file(t, script(strings.Repeat("i", 20)))}
	for _, known := range []bool{false, true} {
		state := filepath.Join(t.TempDir(), "state")
		end, errs := submitForSummary(t, append(args, "--resume", state)...)
		require.Zero(t, end.Exit, errs)

		text, err := os.ReadFile(state)
		require.NoError(t, err)
		require.Equal(t, known, bytes.Contains(text, []byte(",k,1")), "%s", text)
	}
}

func TestPlainJobsWithIDsNeedSREM(t *testing.T) {
	t.Parallel()
	s := testserver.StartRedis(t, testserver.RedisOptions{})
	if s.Int("EVAL", "return rawget(redis, 'acl_check_cmd') and 1 or 0", "0") == 0 {
		t.Skip("scripts cannot ask the ACL")
	}
	s.Text(strings.Fields("ACL SETUSER u on >pw ~jobs* +eval +evalsha +rpush +sadd")...)
	s.Text("SET", "jobs", "of another type")
	args := []string{"--to", "redis://u:pw@" + s.Addr() + "?list=jobs", "--idempotent=false",
		"--resume", filepath.Join(t.TempDir(), "state"), file(t, script("iii"))}
	end, errs := submitForSummary(t, args...)
	require.Equal(t, exitFailed, end.Exit, errs)
	require.Contains(t, errs, "SREM")

	s.Int("DEL", "jobs")
	s.Text("ACL", "SETUSER", "u", "+srem")
	end, errs = submitForSummary(t, args...)
	require.Zero(t, end.Exit, errs)
	require.Equal(t, 3, jobCount(s))
}
