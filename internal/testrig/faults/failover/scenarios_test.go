package failover

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/cluster"
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/faults/tally"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
	"github.com/fdengine/fullduplex/redis"
)

// noFault names the scenario that shows how long callers wait under the load alone. It must run first.
const noFault = "nothing happens"

var scenarios = []struct {
	name   string
	elects bool // the scenario causes an automatic failover
	run    func(r *rig)
}{
	{noFault, false, func(r *rig) {
		r.cluster()
		r.begin(streams)
		r.end()
		r.exact()
	}},
	{"a master is killed", true, func(r *rig) {
		c := r.cluster()
		r.begin(streams)
		r.fault(func() { c.Nodes[0].Crash(); c.AwaitMaster(0, c.Nodes[0]) })
		r.end()
	}},
	{"a master halts and goes on", true, func(r *rig) {
		c := r.cluster()
		r.begin(streams)
		r.fault(func() { c.Nodes[0].Stop(); c.AwaitMaster(0, c.Nodes[0]) })
		r.wrong(r.reached(0))
		c.Nodes[0].Cont() // the resumed node executes the commands that it received while paused
		r.end()
	}},
	{"a planned failover under single commands", false, func(r *rig) { r.planned(single) }},
	{"a planned failover under transactions", false, func(r *rig) { r.planned(transactions) }},
	{"1,000 slots move back and forth", false, func(r *rig) {
		c := r.cluster()
		r.begin(single)
		r.inFlight = r.pending()
		c.MoveSlots(0, 999, c.Nodes[0], c.Nodes[1])
		c.MoveSlots(0, 999, c.Nodes[1], c.Nodes[0])
		r.end()
		r.exact()
	}},
	{"a node comes and another one goes under a full queue", false, func(r *rig) {
		r.options.Engine.Queue, r.options.Engine.Window = 256, 256
		c := r.cluster()
		r.begin(single)
		r.inFlight = r.pending()
		next := c.Add(nil)
		c.Remove(c.Nodes[0], next)
		r.end()
		r.exact()
	}},
	{"a primary with Sentinels is killed", true, func(r *rig) {
		s := r.sentinel()
		r.begin(streams)
		r.replace(s, s.Nodes[0].Crash)
		r.end()
	}},
	{"a primary with Sentinels halts and goes on", true, func(r *rig) {
		s := r.sentinel()
		r.begin(streams)
		r.replace(s, s.Nodes[0].Stop)
		s.Nodes[0].Cont()
		r.end()
	}},
	{"an old primary is back and says that it is one", true, func(r *rig) {
		s := r.sentinel()
		r.begin(streams)
		next := r.replace(s, s.Nodes[0].Crash)
		s.Nodes[0].Restart()
		role := s.Nodes[0].Text("ROLE")
		next.Text("CLIENT", "KILL", "TYPE", "normal") // force a reconnect while two servers claim to be the primary
		r.end()
		r.addSummary("old_says=%.7s", role[1:])
	}},
	{"the primary of a list dies, and replicas name wrong ones", true, func(r *rig) {
		r.list(func(primary, replica *testserver.Redis) {
			primary.Crash()
			time.Sleep(500 * time.Millisecond) // simulate the delay before a manual promotion
			replica.Text("REPLICAOF", "NO", "ONE")
		})
	}},
	{"a replica is promoted before the primary dies", false, func(r *rig) {
		r.list(func(primary, replica *testserver.Redis) {
			replica.Text("REPLICAOF", "NO", "ONE")
			r.wrong(r.reached(1000))
			primary.Crash()
		})
		if r.lost == 0 {
			r.wrong(errors.New("the servers must have lost what the old primary took last"))
		}
	}},
	{"one of three independent servers is dead", false, (*rig).shards},
	{"Shutdown without a primary", false, (*rig).orphaned},
	{"Gate and Observer see each command once", false, (*rig).observed},
	{"what blocks, watches or listens survives", false, (*rig).lent},
	{"scale-out to a fourth shard", false, func(r *rig) {
		c := r.cluster()
		r.begin(single)
		r.inFlight = r.pending()
		c.MoveSlots(0, 999, c.Nodes[0], c.Add(nil))
		r.end()
		r.exact()
	}},
	{"scale-in from four shards", false, func(r *rig) {
		c := r.cluster()
		fourth := c.Add(nil)
		c.Add(fourth)
		c.MoveSlots(0, 999, c.Nodes[0], fourth)
		r.begin(single)
		r.inFlight = r.pending()
		c.MoveSlots(0, 999, fourth, c.Nodes[0])
		r.wrong(r.reached(0)) // check for recovery before the node that lost its slots is removed
		c.Remove(fourth, c.Nodes[0])
		r.end()
		r.exact()
	}},
	{"Shutdown drains across a Sentinel failover", false, (*rig).drained},
	{"the primary of a list dies beside a bad member", false, (*rig).badMember},
}

func (r *rig) planned(k kind) {
	c := r.cluster()
	r.begin(k)
	r.fault(func() { c.Failover(0) })
	r.end()
	r.exact()
}

// list runs a fault against a client that finds the primary from a list of addresses. Besides the
// primary and its replica, the list has two replicas of each other, a replica of an unreachable
// address, and a Sentinel that monitors nothing.
func (r *rig) list(fault func(primary, replica *testserver.Redis)) {
	var all []*testserver.Redis
	for range 5 {
		all = append(all, testserver.StartRedis(r, testserver.RedisOptions{Args: durable}))
	}
	primary, replica := all[0], all[1]
	follow := func(n *testserver.Redis, addr string) {
		_, port, _ := strings.Cut(addr, ":")
		n.Text("REPLICAOF", "127.0.0.1", port)
	}
	follow(replica, primary.Addr())
	follow(all[2], all[3].Addr())
	follow(all[3], all[2].Addr())
	follow(all[4], "127.0.0.1:1")
	r.nodes = func() []*testserver.Redis { return all[:2] }
	r.holds = func(*caller) []*testserver.Redis { return all[1:2] }
	require.Eventually(r, func() bool { return strings.Contains(primary.Text("ROLE"), "[[") }, 10*time.Second, 10*time.Millisecond)
	config := filepath.Join(r.TempDir(), "sentinel.conf")
	require.NoError(r, os.WriteFile(config, nil, 0o600))
	all = append(all, testserver.StartRedis(r, testserver.RedisOptions{Config: config, Args: []string{"--sentinel"}}))
	for _, n := range slices.Backward(all) {
		r.options.Addrs = append(r.options.Addrs, n.Addr())
	}
	r.connect(redis.New)
	r.begin(streams)
	r.fault(func() { fault(primary, replica) })
	r.end()
}

// independent is a client that shards keys across standalone servers.
type independent struct{ *cluster.Shards[*redis.Client] }

func (s independent) of(cmd fdengine.Command) *redis.Client {
	key, _ := cmd.(interface{ Key() ([]byte, bool) }).Key()
	return s.For(key)
}

func (s independent) Do(ctx context.Context, cmd fdengine.Command) error {
	return s.of(cmd).Do(ctx, cmd)
}

func (s independent) Submit(ctx context.Context, cmd fdengine.Command, done fdengine.Completion) error {
	return s.of(cmd).Submit(ctx, cmd, done)
}

func (r *rig) shards() {
	servers, clients := map[*redis.Client]*testserver.Redis{}, map[string]*redis.Client{}
	var all []*testserver.Redis
	for i := range 3 {
		n := testserver.StartRedis(r, testserver.RedisOptions{Args: durable})
		all = append(all, n)
		r.options.Addr = n.Addr()
		r.connect(redis.New)
		clients[fmt.Sprint("server", i)] = r.clients[i]
		servers[r.clients[i]] = n
	}
	shards, err := cluster.NewShards(clients)
	require.NoError(r, err)
	r.client = independent{shards}
	of := func(c *caller) *testserver.Redis { return servers[shards.For([]byte(c.key))] }
	r.nodes = func() []*testserver.Redis { return all }
	r.holds = func(c *caller) []*testserver.Redis {
		if slices.Contains(r.operations.writes.callers, c) {
			return all[:1]
		}
		return []*testserver.Redis{of(c)}
	}
	r.begin(single)
	r.fault(func() {
		all[0].Crash()
		time.Sleep(2 * time.Second)
		all[0].Restart()
	})
	r.end()
	for _, c := range r.callers[:waiting] {
		if of(c) != all[0] && c.mu.gap > r.elected/2 {
			r.wrong(fmt.Errorf("%s waited %v although its server lives", c.key, c.mu.gap))
		}
	}
}

// orphaned kills a master and its replica, which takes the whole cluster down. It then checks that
// Shutdown meets its deadline and reports every pending command.
func (r *rig) orphaned() {
	c := r.cluster()
	r.begin(single)
	r.fault(func() {
		c.Nodes[3].Crash()
		c.Nodes[0].Crash()
	})
	last := int64(-1)
	require.Eventually(r, func() bool {
		before := last
		last = r.answered.Load()
		return last == before
	}, 20*time.Second, 100*time.Millisecond)
	close(r.load.stop)
	// Commands for the other primaries still complete, and must not do so between the count and Shutdown.
	require.Eventually(r, func() bool {
		all := r.clients[0].Stats().Engine
		return all.InFlightCommands == 0 && int64(all.QueueCommands) == r.pending()
	}, 20*time.Second, 10*time.Millisecond)
	owed := r.pending()
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	began := time.Now()
	report, err := r.clients[0].Shutdown(ctx)
	r.addSummary("shutdown_ms=%d owed=%d report=%+v", time.Since(began).Milliseconds(), owed, report)
	limit := time.Duration(tally.Count(10_000, 1500)) * time.Millisecond // the limit is tight only in the full run, which does not share the machine
	if took := time.Since(began); took > limit || !errors.Is(err, context.DeadlineExceeded) {
		r.wrong(fmt.Errorf("Shutdown took %v and returned %v", took, err))
	}
	r.all.Wait()
	if n := report.Answered + report.NotSent + report.MaybeExecuted; int64(n) != owed {
		r.wrong(fmt.Errorf("%d were accepted, %d are in the report", owed, n))
	}
	c.Nodes[0].Restart()
	c.Nodes[3].Restart()
	c.AwaitHealthy()
	r.verify()
}

// drained calls Shutdown while the primary is dead. Accepted commands must complete on the new
// primary.
func (r *rig) drained() {
	s := r.sentinel()
	r.begin(single)
	var report fdengine.Report
	r.fault(func() {
		for _, n := range s.Sentinels { // pause the Sentinels, so that no failover happens before Shutdown
			n.Stop()
		}
		s.Nodes[0].Crash()
		time.Sleep(300 * time.Millisecond) // let the load fill the client's queue
		close(r.load.stop)
		done := make(chan error, 1)
		go func() {
			ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
			defer cancel()
			var err error
			report, err = r.clients[0].Shutdown(ctx)
			done <- err
		}()
		for _, n := range s.Sentinels {
			n.Cont()
		}
		r.wrong(<-done)
	})
	r.all.Wait()
	r.addSummary("report=%+v", report)
	if report.Answered < waiting || report.NotSent+report.MaybeExecuted > 0 {
		r.wrong(fmt.Errorf("Shutdown did not drain: %+v", report))
	}
	r.verify()
}

// observer counts the XADD commands that the client's engines report to it.
type observer struct{ atomic.Int64 }

func (o *observer) Observe(e fdengine.Event) {
	for _, s := range e.Samples {
		if s.Command == "XADD" {
			o.Add(1)
		}
	}
}

func (r *rig) observed() {
	var gated, twice atomic.Int64
	var seen observer
	r.options.Engine.Observer = &seen
	r.options.Engine.Gate = func(_ context.Context, cmd fdengine.Command) error {
		if w, ok := cmd.(*write); ok {
			gated.Add(1)
			w.gated++
			if w.gated > 1 {
				twice.Add(1)
			}
		}
		return nil
	}
	c := r.cluster()
	r.begin(single)
	r.fault(func() { c.Failover(0) })
	c.AwaitHealthy()
	c.MoveSlots(0, 999, c.Master(0), c.Nodes[1])
	moved := r.clients[0].Stats().Engine.Moved
	r.end()
	r.exact()
	r.addSummary("moved=%d", moved)
	if n := r.begun.Load(); gated.Load() != n || twice.Load() > 0 || seen.Load() != n || moved == 0 {
		r.wrong(fmt.Errorf("of %d commands a Gate saw %d, %d of them again, and an Observer %d; %d moved", n, gated.Load(), twice.Load(), seen.Load(), moved))
	}
}

// electionRounds is how often the full run repeats each automatic failover. A caller's wait depends
// on where the election falls in the client's random backoff of up to 500 ms, so the median of a
// single round can exceed its limit by chance.
const electionRounds = 5

func TestScenarios(t *testing.T) {
	var usual time.Duration    // the longest wait of a caller without a fault, which depends on the machine
	var excess []time.Duration // per election, the longest wait of a caller beyond that and the failover time
	for round := range tally.Count(1, electionRounds) {
		for i, s := range scenarios {
			if (i < 1 || i > 3) && !tally.Full() {
				continue // the short run covers only a killed, a paused and a demoted master
			}
			if round > 0 && !s.elects {
				continue
			}
			t.Run(s.name, func(t *testing.T) {
				r := &rig{T: t}
				defer func() { lines = append(lines, line{i + 1, s.name, r.line(), t.Failed()}) }()
				s.run(r)
				for _, err := range r.wrongs {
					t.Error(err)
				}
				switch gap := max(r.gaps[0], r.gaps[1]); {
				case s.name == noFault:
					usual = gap
				case s.elects:
					excess = append(excess, gap-usual-r.known)
				}
			})
		}
	}
	slices.Sort(excess)
	if n := len(excess); tally.Full() && n > 0 && (excess[(n-1)/2]+excess[n/2])/2 > 250*time.Millisecond {
		t.Errorf("beyond their usual %v, callers waited longer than elections took, by %v: the median must be at most 250 ms", usual, excess)
	}
}
