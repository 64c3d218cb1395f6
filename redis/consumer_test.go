package redis

import (
	"context"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
)

// work reserves and acknowledges n jobs, and checks that no more are available. It returns the
// number of deliveries for each value of the field "n".
func work(t *testing.T, c *StreamConsumer, n int) map[string]int {
	seen := map[string]int{}
	for range n {
		job, err := c.Reserve(bg)
		require.NoError(t, err)
		seen[job.Fields["n"]]++
		require.NoError(t, job.Ack(bg))
	}
	ctx, cancel := context.WithTimeout(bg, 50*time.Millisecond)
	defer cancel()
	_, err := c.Reserve(ctx)
	require.ErrorIs(t, err, context.DeadlineExceeded)
	return seen
}

var childConsumer = flag.String("consumer.child", "", "address, protocol and name of the consumer that this process runs")

// This test is the child process of startChildConsumer. It acknowledges 300 jobs, reserves 1,000
// more, creates the file "holding", and waits to be killed.
func TestChildThatIsKilled(t *testing.T) {
	var addr, name string
	var version int
	if _, err := fmt.Sscan(*childConsumer, &addr, &version, &name); err != nil {
		t.Skip("it is started by another test")
	}
	c := consume(t, connect(t, Options{Addr: addr, Protocol: version}), name, func(o *StreamOptions) { o.Batch = 100 })
	for i := range 1300 {
		job, err := c.Reserve(bg)
		require.NoError(t, err)
		if i < 300 {
			require.NoError(t, job.Ack(bg))
		}
	}
	require.NoError(t, os.WriteFile("holding", nil, 0o600))
	select {}
}

// startChildConsumer runs TestChildThatIsKilled in a child process, and returns once the child has
// reserved its jobs.
func startChildConsumer(t *testing.T, args string) *testserver.Process {
	self, err := os.Executable()
	require.NoError(t, err)
	var dir string
	return testserver.Start(t, testserver.Spec{
		Binary: self,
		Args: func(at testserver.Place) []string {
			dir = at.Dir
			return []string{"-test.run=^TestChildThatIsKilled$", "-test.timeout=60s", "-consumer.child=" + args}
		},
		Ready: func(context.Context, testserver.Ask) error { return second(os.Stat(filepath.Join(dir, "holding"))) },
	})
}

func TestOnlyUnackedJobsOfKilledConsumerAreRedelivered(t *testing.T) {
	t.Parallel()
	skipOnCluster(t, "it takes long, and its consumers are processes of their own")
	for version := 2; version <= 3; version++ {
		for _, heir := range []string{"other", "same"} {
			t.Run(fmt.Sprintf("protocol %d, %s name", version, heir), func(t *testing.T) {
				t.Parallel()
				s := start(t, testserver.RedisOptions{})
				client := connect(t, Options{Addr: s.Addr(), Protocol: version})
				addJobs(t, client, 0, 1300)
				startChildConsumer(t, fmt.Sprintf("%s %d same", s.Addr(), version)).Kill9()
				require.Equal(t, 1000, pendingOf(t, client))

				c := consume(t, client, heir, func(o *StreamOptions) {
					if heir == "other" {
						o.TTR = time.Second
					}
				})
				job, err := c.Reserve(bg)
				require.NoError(t, err)
				require.Equal(t, 2, job.Deliveries)
				require.NoError(t, job.Ack(bg))
				seen := work(t, c, 999)
				seen[job.Fields["n"]]++
				require.Equal(t, once(300, 1000), seen)
				require.Zero(t, pendingOf(t, client))
			})
		}
	}
}

// pendingOf returns the number of entries that are delivered but not acknowledged.
func pendingOf(t *testing.T, c *Client) int {
	v, err := do(t, c, NewCmd("XPENDING", "jobs", "workers")).Slice()
	require.NoError(t, err)
	return int(v[0].(int64))
}

func TestConsumersShareJobsAndCloseReleasesPrefetched(t *testing.T) {
	t.Parallel()
	s := start(t, testserver.RedisOptions{})
	client := connect(t, Options{Addr: s.Addr()})
	addJobs(t, client, 0, 1000)
	a, b := consume(t, client, "a", batchOf(10)), consume(t, client, "b", batchOf(10))
	var mu sync.Mutex
	seen := map[string]int{}
	var wg sync.WaitGroup
	share := func(c *StreamConsumer, jobs int) {
		for range jobs {
			job, err := c.Reserve(bg)
			require.NoError(t, err)
			mu.Lock()
			seen[job.Fields["n"]]++
			mu.Unlock()
			require.Equal(t, 1, job.Deliveries)
			require.NoError(t, job.Ack(bg))
		}
	}
	for range 4 {
		// Consumer a takes 4*26 = 104 jobs in batches of 10, so six jobs of its last batch stay
		// prefetched.
		wg.Go(func() { share(a, 26) })
		wg.Go(func() { share(b, 100) })
	}
	wg.Wait()
	held, err := a.Reserve(bg)
	require.NoError(t, err)
	require.Equal(t, 5, pendingOf(t, client)-1)
	require.NoError(t, a.Close())
	_, err = a.Reserve(bg)
	require.ErrorIs(t, err, fdengine.ErrClosed)
	share(b, 1000-505)
	require.NoError(t, held.Ack(bg), "after its consumer was closed")
	seen[held.Fields["n"]]++
	require.Equal(t, once(0, 1000), seen)
	require.Zero(t, pendingOf(t, client))
}

func TestUnackedJobCountsItsDeliveries(t *testing.T) {
	t.Parallel()
	s := start(t, testserver.RedisOptions{})
	client := connect(t, Options{Addr: s.Addr()})
	addJobs(t, client, 0, 10)
	// Each consumer prefetches all ten jobs, and is abandoned while it holds the first job.
	for i := range 5 {
		c := consume(t, client, "me", nil)
		job, err := c.Reserve(bg)
		require.NoError(t, err)
		require.Equal(t, "0", job.Fields["n"])
		require.Equal(t, i+1, job.Deliveries)
	}
	c := consume(t, client, "me", nil)
	for i := range 10 {
		job, err := c.Reserve(bg)
		require.NoError(t, err)
		require.Equal(t, strconv.Itoa(i), job.Fields["n"])
		require.Equal(t, i == 0, job.Deliveries > 2, "its neighbours are not suspected")
		require.NoError(t, job.Ack(bg))
	}
}

func TestReservationLastsForTTRAndTouchRenewsIt(t *testing.T) {
	t.Parallel()
	s := start(t, testserver.RedisOptions{})
	client := connect(t, Options{Addr: s.Addr()})
	addJobs(t, client, 0, 2)
	a, b := consume(t, client, "a", nil), consume(t, client, "b", nil)
	touched, err := a.Reserve(bg)
	require.NoError(t, err)
	late, err := a.Reserve(bg)
	require.NoError(t, err)
	s.Text("XCLAIM", "jobs", "workers", "a", "0", touched.ID, late.ID, "IDLE", "3600000", "JUSTID")
	require.NoError(t, touched.Touch(bg))
	job, err := b.Reserve(bg)
	require.NoError(t, err)
	require.Equal(t, late.ID, job.ID)
	require.ErrorIs(t, late.Touch(bg), ErrReservationLost)
	require.ErrorIs(t, late.Release(bg), ErrReservationLost)
	require.NoError(t, job.Ack(bg))
	require.NoError(t, touched.Release(bg))
	job, err = b.Reserve(bg)
	require.NoError(t, err)
	require.Equal(t, touched.ID, job.ID)
	require.NoError(t, job.Ack(bg))
	require.NoError(t, job.Ack(bg), "it may be said twice")
	require.ErrorIs(t, job.Touch(bg), ErrReservationLost)
}

func TestPrefetchedJobClaimedByAnotherConsumerIsSkipped(t *testing.T) {
	t.Parallel()
	s := start(t, testserver.RedisOptions{})
	client := connect(t, Options{Addr: s.Addr()})
	for _, id := range []string{"1-0", "2-0", "3-0"} {
		do(t, client, XAdd("jobs", id, "n", "1"))
	}
	c := consume(t, client, "me", nil)
	_, err := c.Reserve(bg)
	require.NoError(t, err)
	do(t, client, XClaim("jobs", "workers", "other", 0, "2-0"))
	time.Sleep(100 * time.Millisecond) // simulates work on the first job
	job, err := c.Reserve(bg)
	require.NoError(t, err)
	require.Equal(t, "3-0", job.ID)
	require.Equal(t, 1, job.Deliveries)
}

func TestAnEntryDeletedWhilePendingIsNotDelivered(t *testing.T) {
	t.Parallel()
	s := start(t, testserver.RedisOptions{})
	client := connect(t, Options{Addr: s.Addr()})
	addJobs(t, client, 0, 3)
	first := consume(t, client, "me", nil)
	job, err := first.Reserve(bg)
	require.NoError(t, err)
	do(t, client, Build("XDEL").Arg("jobs").Arg(job.ID))
	c := consume(t, client, "me", nil)
	require.Equal(t, once(1, 2), work(t, c, 2))
	require.Zero(t, pendingOf(t, client))
}

// BenchmarkIdleConsumers measures the server's CPU use while 200 consumers wait for a job and scan a
// pending list in which nothing expires. An iteration is one second of waiting.
func BenchmarkIdleConsumers(b *testing.B) {
	const consumers, warmUp = 200, 10 * time.Second
	for _, pending := range []int{10_000, 100_000} {
		b.Run(fmt.Sprint("pending=", pending), func(b *testing.B) {
			s := testserver.StartRedis(b, testserver.RedisOptions{})
			admin := connect(b, Options{Addr: s.Addr()})
			addJobs(b, admin, 0, pending)
			require.NoError(b, admin.XGroupCreate(bg, "jobs", "workers", "0"))
			held, err := admin.XReadGroup(bg, XReadGroupArgs{Group: "workers", Consumer: "holder", Streams: []string{"jobs", ">"}})
			require.NoError(b, err)
			require.Equal(b, pending, len(held[0].Messages))

			var waiting sync.WaitGroup
			defer waiting.Wait()
			ctx, cancel := context.WithCancel(bg)
			defer cancel()
			for i := range consumers {
				c := consume(b, connect(b, Options{Addr: s.Addr()}), strconv.Itoa(i), func(o *StreamOptions) { o.TTR = time.Hour })
				waiting.Go(func() { assert.ErrorIs(b, second(c.Reserve(ctx)), context.Canceled) })
				time.Sleep(time.Second / consumers) // spreads the scans over their period
			}
			time.Sleep(warmUp)

			before := serverCPUSeconds(b, admin)
			for b.Loop() {
				time.Sleep(time.Second)
			}
			b.ReportMetric((serverCPUSeconds(b, admin)-before)/b.Elapsed().Seconds(), "server-cores")
			b.ReportMetric(0, "ns/op")
		})
	}
}

// serverCPUSeconds returns the CPU time that the server has used since it started.
func serverCPUSeconds(b *testing.B, c *Client) (total float64) {
	info, err := c.InfoMap(bg, "cpu")
	require.NoError(b, err)
	for _, field := range []string{"used_cpu_user", "used_cpu_sys"} {
		seconds, err := strconv.ParseFloat(info["CPU"][field], 64)
		require.NoError(b, err)
		total += seconds
	}
	return total
}
