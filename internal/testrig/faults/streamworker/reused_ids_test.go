package streamworker

import (
	"context"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/relay"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
	"github.com/fdengine/fullduplex/redis"
	"github.com/fdengine/fullduplex/redis/vconn"
)

// The rights of a consumer that cannot compare entries, and of one that can.
const (
	leastRights     = "+xreadgroup +xpending +xclaim +xack +xgroup|create +xdel +multi +exec"
	comparingRights = leastRights + " +eval +xrange"
)

// twins is an address that leads to one server, and after failOver to another. Their streams are unrelated.
type twins struct {
	old, next *testserver.Redis
	link      *relay.Relay
}

func startTwins(t *testing.T) twins {
	w := twins{old: testserver.StartRedis(t, testserver.RedisOptions{}), next: testserver.StartRedis(t, testserver.RedisOptions{})}
	w.link = relay.Start(t, w.old.Addr(), relay.Options{})
	return w
}

// client logs in with the given rights. Through a proxy, its connections outlast failOver.
func (w twins) client(t *testing.T, proxied bool, rights string) *redis.Client {
	for _, s := range []*testserver.Redis{w.old, w.next} {
		s.Text(strings.Fields("ACL SETUSER app reset on >secret ~* " + rights)...)
	}

	o := redis.Options{Addr: w.link.Addr(), Username: "app", Password: "secret"}
	if proxied {
		proxy := &vconn.Dialer{ErrorReplies: true}
		t.Cleanup(func() { _ = proxy.Close() })
		o.DialFunc = proxy.DialContext
	}
	return openClient(t, o)
}

func openClient(t *testing.T, o redis.Options) *redis.Client {
	c, err := redis.New(o)
	require.NoError(t, err)
	t.Cleanup(func() { _ = c.Close(); <-c.Done() })
	return c
}

// failOver returns once c has reached the next server.
func (w twins) failOver(t *testing.T, c *redis.Client) {
	w.next.Text("XGROUP", "CREATE", "next", "g", "0", "MKSTREAM")
	w.link.SetBackend(w.next.Addr())
	w.link.Each((*relay.Link).Cut)
	require.Eventually(t, func() bool { return c.Do(t.Context(), redis.NewCmd("XPENDING", "next", "g")) == nil }, time.Minute, time.Millisecond)
}

func consumerOf(t *testing.T, c *redis.Client, key string) *redis.StreamConsumer {
	jobs, err := redis.NewStreamConsumer(c, redis.StreamOptions{Stream: key, Group: "g", Name: "me", TTR: time.Hour})
	require.NoError(t, err)
	t.Cleanup(func() { _ = jobs.Close() })
	return jobs
}

// addAndReserve adds a job to s, and reserves it.
func addAndReserve(t *testing.T, s *testserver.Redis, jobs *redis.StreamConsumer, key, id string) *redis.Job {
	s.Text("XADD", key, id, "to", "ann", "", "\x00\xff", "to", "anna")
	job, err := jobs.Reserve(t.Context())
	require.NoError(t, err)
	return job
}

// holdings returns the number of entries of a stream, and how many of them are pending.
func holdings(t *testing.T, s *testserver.Redis, key string) [2]int {
	pending, err := s.Do("XPENDING", key, "g", "-", "+", "10")
	require.NoError(t, err)
	return [2]int{s.Int("XLEN", key), len(pending.([]any))}
}

func eachRoute(t *testing.T, test func(t *testing.T, w twins, c *redis.Client)) {
	for _, proxied := range []bool{false, true} {
		for name, rights := range map[string]string{"all": "+@all", "comparing": comparingRights, "least": leastRights} {
			t.Run(fmt.Sprintf("proxied=%v/%s", proxied, name), func(t *testing.T) {
				t.Parallel()
				w := startTwins(t)
				test(t, w, w.client(t, proxied, rights))
			})
		}
	}
}

// Without the fields, another job with the id looks like a later delivery of the same job, which would stay pending.
func requireUnidentified(t *testing.T, err error) {
	t.Helper()
	require.ErrorIs(t, err, redis.ErrReservationLost)
	require.ErrorContains(t, err, "EVAL and XRANGE")
}

// After a failover, a job's id can name another job. Completing the old one leaves that alone.
func TestCompletionSparesAnotherJobWithItsID(t *testing.T) {
	t.Parallel()
	eachRoute(t, func(t *testing.T, w twins, c *redis.Client) {
		methods := map[string]func(*redis.Job, context.Context) error{"ack": (*redis.Job).Ack, "delete": (*redis.Job).Delete}
		old := map[string]*redis.Job{}
		for key := range methods {
			jobs := consumerOf(t, c, key)
			require.NoError(t, addAndReserve(t, w.old, jobs, key, "5-0").Delete(t.Context()))
			old[key] = addAndReserve(t, w.old, jobs, key, "7-0")

			w.next.Text("XADD", key, "7-0", "to", "bob")
			w.next.Text("XGROUP", "CREATE", key, "g", "0")
			_, err := w.next.Do("XREADGROUP", "GROUP", "g", "rival", "STREAMS", key, ">")
			require.NoError(t, err)
		}

		w.failOver(t, c)
		for key, complete := range methods {
			if err := complete(old[key], t.Context()); strings.HasSuffix(t.Name(), "/least") {
				requireUnidentified(t, err)
			} else {
				require.NoError(t, err)
			}
			require.Equal(t, [2]int{1, 1}, holdings(t, w.next, key), key)
		}
	})
}

// The consumer has the id on both servers, so only the fields tell the jobs apart.
func TestCompletionSparesItsConsumersOtherJob(t *testing.T) {
	t.Parallel()
	for _, proxied := range []bool{false, true} {
		w := startTwins(t)
		c := w.client(t, proxied, comparingRights)
		job := addAndReserve(t, w.old, consumerOf(t, c, "jobs"), "jobs", "7-0")
		w.next.Text("XADD", "jobs", "7-0", "to", "bob")
		w.next.Text("XGROUP", "CREATE", "jobs", "g", "0")
		_, err := w.next.Do("XREADGROUP", "GROUP", "g", "me", "STREAMS", "jobs", ">")
		require.NoError(t, err)

		w.failOver(t, c)
		require.NoError(t, job.Delete(t.Context()))
		require.Equal(t, [2]int{1, 1}, holdings(t, w.next, "jobs"))
	}
}

// The job itself is completed on the server that has taken over, whatever its handler did to the fields.
func TestCompletionFindsItsJobOnAnotherServer(t *testing.T) {
	t.Parallel()
	eachRoute(t, func(t *testing.T, w twins, c *redis.Client) {
		job := addAndReserve(t, w.old, consumerOf(t, c, "jobs"), "jobs", "7-0")
		job.Fields["seen"] = "yes"
		addAndReserve(t, w.next, consumerOf(t, openClient(t, redis.Options{Addr: w.next.Addr()}), "jobs"), "jobs", "7-0")

		w.failOver(t, c)
		require.NoError(t, job.Ack(t.Context()))
		require.Equal(t, [2]int{1, 0}, holdings(t, w.next, "jobs"))
		require.NoError(t, job.Delete(t.Context()))
		require.Equal(t, [2]int{0, 0}, holdings(t, w.next, "jobs"))
	})
}

// An acknowledged entry is not pending, so only its fields can identify it on another server.
func TestDeleteAfterAckAndFailoverNeedsTheComparison(t *testing.T) {
	t.Parallel()
	w := startTwins(t)
	c := w.client(t, false, leastRights)
	job := addAndReserve(t, w.old, consumerOf(t, c, "jobs"), "jobs", "7-0")
	require.NoError(t, job.Ack(t.Context()))
	w.next.Text("XADD", "jobs", "7-0", "to", "bob")

	w.failOver(t, c)
	require.NoError(t, job.Ack(t.Context()))
	require.ErrorContains(t, job.Delete(t.Context()), "EVAL and XRANGE")
	require.Equal(t, 1, w.next.Int("XLEN", "jobs"))
}

func TestRepeatedCompletionSparesAnotherJobWithItsID(t *testing.T) {
	t.Parallel()
	eachRoute(t, func(t *testing.T, w twins, c *redis.Client) {
		job := addAndReserve(t, w.old, consumerOf(t, c, "jobs"), "jobs", "7-0")
		require.NoError(t, job.Ack(t.Context()))
		require.NoError(t, job.Delete(t.Context()))
		require.Equal(t, [2]int{0, 0}, holdings(t, w.old, "jobs"))
		w.next.Text("XADD", "jobs", "7-0", "to", "bob")

		w.failOver(t, c)
		require.NoError(t, job.Delete(t.Context()))
		require.Equal(t, 1, w.next.Int("XLEN", "jobs"))
	})
}

// A completion that a failover interrupts is not resent to the next server without a check.
func TestCompletionInFlightSparesAnotherJobWithItsID(t *testing.T) {
	t.Parallel()
	for name, complete := range map[string]func(*redis.Job, context.Context) error{"ack": (*redis.Job).Ack, "delete": (*redis.Job).Delete} {
		for _, denied := range []bool{false, true} {
			w := startTwins(t)
			job := addAndReserve(t, w.old, consumerOf(t, w.client(t, false, leastRights), "jobs"), "jobs", "7-0")
			w.next.Text("XADD", "jobs", "7-0", "to", "bob")
			w.next.Text("XGROUP", "CREATE", "jobs", "g", "0")
			_, err := w.next.Do("XREADGROUP", "GROUP", "g", "rival", "STREAMS", "jobs", ">")
			require.NoError(t, err)
			if denied {
				w.next.Text("ACL", "SETUSER", "app", "-xpending")
			}

			w.old.Text("CLIENT", "PAUSE", "60000", "WRITE")
			result := make(chan error, 1)
			go func() { result <- complete(job, t.Context()) }()
			require.Eventually(t, func() bool { return strings.Contains(w.old.Text("INFO", "clients"), "blocked_clients:1") }, time.Minute, time.Millisecond)
			w.link.SetBackend(w.next.Addr())
			w.link.Each((*relay.Link).Cut)

			err = <-result
			require.Equal(t, fdengine.MaybeExecuted, fdengine.FateOf(err), "%s: %v", name, err)
			if !denied {
				requireUnidentified(t, err)
			}
			require.Equal(t, [2]int{1, 1}, holdings(t, w.next, "jobs"), name)
			w.old.Text("CLIENT", "UNPAUSE")
		}
	}
}

func TestCompletionFailsIfItCannotIdentifyItsJob(t *testing.T) {
	t.Parallel()
	w := startTwins(t)
	c := w.client(t, false, leastRights)
	job := addAndReserve(t, w.old, consumerOf(t, c, "jobs"), "jobs", "7-0")
	addAndReserve(t, w.next, consumerOf(t, openClient(t, redis.Options{Addr: w.next.Addr()}), "jobs"), "jobs", "7-0")

	w.failOver(t, c)
	w.next.Text("ACL", "SETUSER", "app", "-xpending")
	err := job.Delete(t.Context())
	require.ErrorContains(t, err, "NOPERM")
	require.Equal(t, fdengine.Answered, fdengine.FateOf(err))
	require.Equal(t, [2]int{1, 1}, holdings(t, w.next, "jobs"))
}

// A direct connection needs no script. Behind a proxy the script reads no entry while the server is the same.
func TestUsualCompletionComparesNothing(t *testing.T) {
	t.Parallel()
	for proxied, unused := range map[bool]string{false: "cmdstat_eval", true: "cmdstat_xrange"} {
		w := startTwins(t)
		c := w.client(t, proxied, "+@all")
		jobs := consumerOf(t, c, "jobs")
		require.NoError(t, addAndReserve(t, w.old, jobs, "jobs", "*").Delete(t.Context()))

		w.old.Text("CONFIG", "RESETSTAT")
		for range 10 {
			require.NoError(t, addAndReserve(t, w.old, jobs, "jobs", "*").Delete(t.Context()))
		}
		require.NoError(t, addAndReserve(t, w.old, jobs, "jobs", "*").Release(t.Context()))
		again, err := jobs.Reserve(t.Context())
		require.NoError(t, err)
		require.NoError(t, again.Delete(t.Context()))
		require.Equal(t, [2]int{0, 0}, holdings(t, w.old, "jobs"))
		require.NotContains(t, w.old.Text("INFO", "commandstats"), unused)
	}
}

// A worker with Delete starts behind a proxy only if it may compare entries. Any other needs no more rights.
func TestWorkerBehindAProxyNeedsTheRightsToCompare(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		proxied, deletes, refused, outage bool
		rights, consumer                  string
	}{
		"no XRANGE":       {proxied: true, deletes: true, refused: true, rights: leastRights + " +eval +xadd"},
		"no EVAL":         {proxied: true, deletes: true, refused: true, rights: "+@all -eval"},
		"after an outage": {proxied: true, deletes: true, refused: true, outage: true, rights: "+@all -eval"},
		"both":            {proxied: true, deletes: true, rights: comparingRights},
		"without Delete":  {proxied: true, rights: leastRights},
		"direct":          {deletes: true, rights: leastRights},
		"direct, named":   {deletes: true, rights: leastRights, consumer: "me"}, // it has not connected before its first step
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := startTwins(t)
			for range 5 {
				w.old.Text("XADD", "jobs", "*", "to", "ann")
			}

			ctx, stop := context.WithCancel(t.Context())
			defer stop()
			ran := make(chan struct{}, 5)
			worker := redis.StreamWorker{
				Client: w.client(t, tc.proxied, tc.rights), Options: redis.StreamOptions{Stream: "jobs", Group: "g", Name: tc.consumer},
				Delete: tc.deletes, Parallel: 5,
				Handle: func(context.Context, *redis.Job) error {
					ran <- struct{}{}
					if len(ran) == cap(ran) {
						stop()
					}
					return nil
				},
			}
			var interrupted atomic.Bool
			if tc.outage {
				worker.Options.Name = "me" // so that its first script is the probe
				worker.Client = worker.Client.WithInterceptors(redis.Interceptor{Before: func(ctx context.Context, call *redis.Call) (context.Context, error) {
					if call.Name == "EVAL" && !interrupted.Swap(true) {
						return ctx, fdengine.ErrUnavailable
					}
					return ctx, nil
				}})
			}
			err := worker.Run(ctx)
			require.Equal(t, tc.outage, interrupted.Load())

			switch {
			case tc.refused:
				require.ErrorContains(t, err, "EVAL and XRANGE")
				require.Empty(t, ran)
			case tc.deletes:
				require.NoError(t, err)
				require.Equal(t, [2]int{0, 0}, holdings(t, w.old, "jobs"))
			default:
				require.NoError(t, err)
				require.Equal(t, [2]int{5, 0}, holdings(t, w.old, "jobs"))
			}
		})
	}
}
