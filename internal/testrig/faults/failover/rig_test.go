package failover

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"

	"github.com/fdengine/fullduplex/internal/testrig/faults/tally"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
	"github.com/fdengine/fullduplex/redis"
)

// durable holds the server flags that log every write to an append-only file, in reply order. They
// omit fsync, because no scenario simulates a power failure. They also enable the keyspace
// notifications that the operations subscribe to.
var durable = []string{"--appendonly", "yes", "--appendfsync", "no", "--auto-aof-rewrite-percentage", "0", "--notify-keyspace-events", "Kh"}

// rig is one run of a scenario. It collects violations instead of failing the test, so that a test
// can expect them.
type rig struct {
	*testing.T
	load
	witness
	clients []*redis.Client
	options redis.Options                       // base client options; the scenario adds the addresses
	wrap    func(c *redis.Client) client        // wraps the client for the load; may be nil
	nodes   func() []*testserver.Redis          // returns all data nodes
	holds   func(c *caller) []*testserver.Redis // returns the servers that may hold the key of c at the end
	ignore  goleak.Option

	build      func(redis.Options) (*redis.Client, error) // New or NewCluster
	operations *operations                                // nil until the load begins, and for a deliberately broken client

	inFlight int64
	at       time.Time        // when the fault was injected
	elected  time.Duration    // time from the fault until another server took over
	known    time.Duration    // time from the fault until clients could discover the new primary; exceeds elected with Sentinel
	gaps     [2]time.Duration // longest wait of a synchronous caller between replies: [0] in the first 1,000 slots, [1] in the others
	lost     int
	more     string // extra fields for the summary line
	wrongs   []error
}

func (r *rig) wrong(err error) {
	if err != nil {
		r.wrongs = append(r.wrongs, err)
	}
}

func (r *rig) addSummary(format string, args ...any) { r.more += " " + fmt.Sprintf(format, args...) }

// cluster starts a Redis Cluster and a client of it.
func (r *rig) cluster() *testserver.Cluster {
	c := testserver.StartCluster(r.T, durable...)
	r.nodes = func() []*testserver.Redis { return c.Nodes }
	r.holds = func(*caller) []*testserver.Redis { return c.Nodes }
	r.options.Addrs = c.Addrs()
	r.connect(redis.NewCluster)
	return c
}

// sentinel starts servers and their Sentinels, and a client of them.
func (r *rig) sentinel() *testserver.Sentinel {
	s := testserver.StartSentinel(r.T, durable...)
	r.nodes = func() []*testserver.Redis { return s.Nodes }
	r.holds = func(*caller) []*testserver.Redis {
		primary, _ := s.AwaitPrimary(nil)
		return []*testserver.Redis{primary}
	}
	r.options.Addrs, r.options.MasterName = s.Addrs(), testserver.PrimaryName
	r.connect(redis.New)
	return s
}

func (r *rig) connect(make func(redis.Options) (*redis.Client, error)) {
	if r.ignore == nil {
		r.ignore = goleak.IgnoreCurrent()
	}
	r.build = make
	c, err := make(r.options)
	require.NoError(r, err)
	r.clients, r.client = append(r.clients, c), c
	if r.wrap != nil {
		r.client = r.wrap(c)
	}
	r.Cleanup(func() { _ = c.Close(); <-c.Done() })
}

// begin starts the load and waits for its first few thousand replies.
func (r *rig) begin(k kind) {
	r.keep(r.nodes())
	r.kind = k
	for _, c := range r.clients {
		r.wrong(c.Ping(context.Background())) // load the cluster topology, or a Stream's first command would be redirected
	}
	if r.options.DialFunc == nil {
		r.startOperations()
		r.wrong(r.operations.recovered())
	}
	r.start(r.clients[0].Stream)
	r.wrong(r.load.reached(tally.Count(3_000, 30_000)))
}

// reached waits for n more replies to the main load, and for every other operation to succeed.
func (r *rig) reached(n int) error { return errors.Join(r.load.reached(n), r.operations.recovered()) }

// fault calls do, which injects a fault and waits for the recovery, and records how long that took.
func (r *rig) fault(do func()) {
	r.bulky.Store(2000)
	r.inFlight = r.pending()
	r.at = time.Now()
	do()
	r.elected = time.Since(r.at)
	r.known = r.elected
}

// replace calls end to kill or pause the primary of s, and returns the new primary. It also records
// when a Sentinel first reports the new address, which is later than the promotion.
func (r *rig) replace(s *testserver.Sentinel, end func()) (next *testserver.Redis) {
	r.fault(func() { end(); next, _ = s.AwaitPrimary(s.Nodes[0]) })
	_, port, _ := strings.Cut(next.Addr(), ":")
	require.Eventually(r, func() bool {
		return slices.ContainsFunc(s.Sentinels, func(n *testserver.Redis) bool {
			return strings.Contains(n.Text("SENTINEL", "GET-MASTER-ADDR-BY-NAME", testserver.PrimaryName), port)
		})
	}, 10*time.Second, time.Millisecond)
	r.known = time.Since(r.at)
	r.addSummary("named_ms=%d", r.known.Milliseconds())
	r.wrong(r.reached(0))
	return next
}

// end waits for a few thousand more replies, stops the load, and verifies the outcomes.
func (r *rig) end() {
	r.wrong(r.load.reached(tally.Count(2_000, 20_000)))
	close(r.load.stop)
	if len(r.wrongs) > 0 {
		for _, c := range r.clients {
			_ = c.Close() // otherwise blocked callers could wait for a long time
		}
	}
	r.all.Wait()
	r.verify()
}

// shutdownClients stops the operations, shuts the clients down, and checks for leaked goroutines.
func (r *rig) shutdownClients() {
	r.finishOperations()
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	for _, c := range r.clients {
		r.Logf("%+v", c.Stats().Engine)
		if _, err := c.Shutdown(ctx); err != nil && len(r.wrongs) == 0 {
			r.wrong(fmt.Errorf("Shutdown: %w", err))
		}
		<-c.Done()
	}
	r.wrong(goleak.Find(r.ignore, goleak.IgnoreAnyFunction("github.com/fdengine/fullduplex/internal/testrig/process.Start.func1")))
}

// verify shuts the clients down and compares each caller's outcomes with the commands that the
// servers executed.
func (r *rig) verify() {
	r.shutdownClients()
	r.keep(r.nodes())
	r.read()
	callers := r.callers
	if r.operations != nil {
		callers = slices.Concat(callers, r.operations.writes.callers)
	}
	for i, c := range callers {
		if i < min(waiting, len(r.callers)) {
			r.gaps[i%2] = max(r.gaps[i%2], c.mu.gap)
		}
		lost, wrongs := c.judge(r.ran[c.key], r.has(c), r.at.Add(r.elected))
		r.lost += lost
		r.wrongs = append(r.wrongs, wrongs...)
	}
	if gap := max(r.gaps[0], r.gaps[1]); tally.Full() && r.elected > 0 && gap > r.known+time.Second {
		r.wrong(fmt.Errorf("a caller waited %v, the election took %v", gap, r.known))
	}
}

// has returns the entries stored under the key of c. It retries until a server answers, because a
// master can briefly reply CLUSTERDOWN while it learns of a failover in another shard.
func (r *rig) has(c *caller) (has []entry) {
	var entries []any
	holders := r.holds(c)
	require.EventuallyWithT(r, func(t *assert.CollectT) {
		var errs []error
		for _, n := range holders {
			v, err := n.Do("XRANGE", c.key, "-", "+")
			if err == nil {
				entries = v.([]any)
				return
			}
			errs = append(errs, err)
		}
		r.Logf("no server answers for %s: %q", c.key, errs)
		t.FailNow()
	}, 30*time.Second, 10*time.Millisecond)
	for _, e := range entries {
		fields := e.([]any)[1].([]any)
		has = append(has, r.add(c.key, e.([]any)[0].(string), fields[1].(string)))
	}
	return has
}

// exact checks that every command succeeded and that no acknowledged write was lost.
func (r *rig) exact() {
	if n := r.refused.Load() + r.maybe.Load() + int64(r.lost); n > 0 {
		r.wrong(fmt.Errorf("%d commands got an error or were lost", n))
	}
	if tally.Full() { // only in the full run: on a busy machine the cluster bus itself drops messages
		for _, f := range r.operations.flows {
			r.wrong(f.exactlyOnce())
		}
	}
}

// line returns the counters and timings of the run for the summary.
func (r *rig) line() string {
	s := fmt.Sprintf("calls=%d in_flight_at_fault=%d refused=%d maybe=%d gap_ms=%d other_gap_ms=%d elected_ms=%d lost_by_server=%d%s",
		r.begun.Load(), r.inFlight, r.refused.Load(), r.maybe.Load(), r.gaps[0].Milliseconds(), r.gaps[1].Milliseconds(), r.elected.Milliseconds(), r.lost, r.more)
	if err := r.refusal.Load(); err != nil {
		s += fmt.Sprintf(" first_error=%q", strings.ReplaceAll((*err).Error(), "\n", "; "))
	}
	return s
}
