package queueset

import (
	"context"
	"fmt"
	"net"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/faults/tally"
	"github.com/fdengine/fullduplex/internal/testrig/process"
	"github.com/fdengine/fullduplex/internal/testrig/relay"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
)

// persistent keeps a server's writes through a crash of its process.
var persistent = []string{"--appendonly", "yes", "--appendfsync", "no"}

// startServer starts one server, behind a relay that can lose replies.
func (r *run) startServer() {
	s := testserver.StartRedis(r.t, testserver.RedisOptions{Args: persistent})
	var links atomic.Uint64
	var cutsLeft atomic.Int64
	link := relay.Start(r.t, s.Addr(), relay.Options{Direct: true, OnLink: func(l *relay.Link) {
		rng := tally.Rand(1<<32 + links.Add(1))
		l.SetFilter(relay.Replies, func(_ context.Context, data []byte) []byte {
			if rng.IntN(30) > 0 || cutsLeft.Add(-1) < 0 {
				return data
			}
			l.Cut()
			return nil
		})
	}})
	r.nodes, r.route = []*testserver.Redis{s}, route{Addrs: []string{link.Addr()}}

	r.addCommonFaults()
	r.addFault("a crash of the server", func() { s.Crash(); r.pause(); s.Restart() })
	r.addFault("lost replies", func() {
		cutsLeft.Store(20)
		r.await(func() string {
			if left := cutsLeft.Load(); left > 0 {
				return fmt.Sprint(left, " replies are still to be lost")
			}
			return ""
		})
	})
}

// startSentinel has one replica, so a failover promotes the one that has confirmed the jobs.
func (r *run) startSentinel() {
	r.nodes = testserver.StartNodes(r.t, 1)
	s := testserver.Monitor(r.t, r.nodes)
	for _, n := range s.Sentinels { // longer timeouts, so that a busy machine causes no spurious failovers
		n.Text("SENTINEL", "SET", testserver.PrimaryName, "down-after-milliseconds", "2000", "failover-timeout", "5000")
	}
	r.route = route{Addrs: s.Addrs(), MasterName: testserver.PrimaryName, Replicas: 1}

	r.addCommonFaults()
	r.addFault("a crash of the primary", func() {
		s.AwaitHealthy()
		old := r.primaries()[0]
		old.Kill9()
		r.workers.replace()
		primary, _ := s.AwaitPrimary(old)
		s.AwaitHealthy()

		host, port, err := net.SplitHostPort(primary.Addr())
		require.NoError(r.t, err)
		old.Restart()
		old.Text("REPLICAOF", host, port) // the Sentinels would take ten seconds
		s.AwaitHealthy()
	})
	if tally.Full() {
		r.addFault("a forced failover", func() { s.Failover(); s.AwaitHealthy() })
	}
}

func (r *run) useCluster(args ...string) *testserver.Cluster {
	c := testserver.StartCluster(r.t, args...)
	r.nodes, r.route = c.Nodes, route{Addrs: c.Addrs(), Cluster: true, Replicas: 1}
	return c
}

func (r *run) slotOf(key string) int { return r.nodes[0].Int("CLUSTER", "KEYSLOT", key) }

func (r *run) randomSteadySlot() int {
	return r.slotOf(streamKey(steadyQueue(r.rng.IntN(steadyQueues))))
}

// startCluster starts a cluster that fails over by itself.
func (r *run) startCluster() {
	c := r.useCluster("--cluster-node-timeout", "2000")
	slot := r.slotOf(namesKey)

	r.addCommonFaults()
	r.addFault("a crash of a master", func() {
		c.AwaitHealthy()
		old := c.Master(slot)
		old.Kill9()
		r.workers.replace()
		c.AwaitMaster(slot, old)
		old.Restart()
		c.AwaitHealthy()
		slot = (slot + 16384/3) % 16384 // the set's own shard first, then each other, which keeps its elections apart
	})
}

// startShards starts a cluster that waits for a dead master, and whose slots move.
func (r *run) startShards() {
	c := r.useCluster(slices.Concat(persistent, []string{"--cluster-node-timeout", "600000"})...)
	masters := c.Nodes[:3]

	r.addFault("migrating slots", func() {
		for _, slot := range []int{r.randomSteadySlot(), r.slotOf(namesKey), r.randomSteadySlot()} {
			from := c.Master(slot)
			c.MoveSlots(slot, slot, from, masters[(slices.Index(masters, from)+1+r.rng.IntN(2))%3])
			c.AwaitHealthy()
		}
	})

	// A short run has one of each kind, and the seed pairs them.
	paired := r.rng.IntN(2) == 0
	for _, frozen := range []bool{false, true} {
		for _, hasSet := range []bool{false, true} {
			if !tally.Full() && (frozen == hasSet) != paired {
				continue
			}

			r.addFault(fmt.Sprintf("a dead shard: frozen=%v, with the set's keys=%v", frozen, hasSet), func() {
				i := slices.Index(masters, c.Master(r.slotOf(namesKey)))
				if !hasSet {
					i = (i + 1 + r.rng.IntN(2)) % 3
				}
				r.loseShard(c, masters[i], frozen)
			})
		}
	}
}

// loseShard takes a master away while the workers are busy, until the other shards' queues have gone on without it.
// The workers have just served each of those, and so know them without the set.
func (r *run) loseShard(c *testserver.Cluster, master *testserver.Redis, frozen bool) {
	others := slices.DeleteFunc(allSteadyQueues(), func(queue string) bool { return c.Master(r.slotOf(streamKey(queue))) == master })

	for _, w := range r.workers.members {
		require.NoError(r.t, w.Pause())
	}
	r.awaitNewJobs(allSteadyQueues(), 5, acked)
	for _, w := range r.workers.members {
		require.NoError(r.t, w.Resume())
	}
	r.pause()

	if frozen {
		master.Stop()
	} else {
		master.Crash()
	}
	for range 2 { // the second jobs come when the calls to that master have long been waiting
		r.awaitNewJobs(others, 5, acked, done)
	}

	if frozen {
		master.Cont()
	} else {
		master.Restart()
	}
	c.AwaitHealthy()
}

func (r *run) startProxiedServer() {
	r.startServer()
	r.startProxy("redis://" + r.route.Addrs[0])
}

func (r *run) startProxiedSentinel() {
	r.startSentinel()
	r.startProxy("redis://" + strings.Join(r.route.Addrs, ",") + "?master_name=" + r.route.MasterName)
}

// startProxy puts fdproxy before the deployment. Each restart changes its mode.
func (r *run) startProxy(url string) {
	t := r.t
	dir, addr := t.TempDir(), testserver.FreeAddr(t)
	out, err := exec.Command("go", "build", "-buildvcs=false", "-ldflags=-s -w", "-o", dir, "github.com/fdengine/fullduplex/fdproxy").CombinedOutput()
	require.NoError(t, err, "%s", out)

	var proxy *process.Process
	mode := r.rng.IntN(2)
	start := func() {
		mode = 1 - mode
		cmd := exec.Command(filepath.Join(dir, "fdproxy"), "--listen", addr, "--to", url, "--on-failure", []string{"close", "reply"}[mode])
		proxy, err = process.Start(cmd, filepath.Join(dir, "log"))
		require.NoError(t, err)
		t.Cleanup(proxy.Kill)
	}
	start()
	r.route = route{Addrs: []string{addr}, Replicas: r.route.Replicas}

	r.addFault("a killed fdproxy", func() {
		require.True(t, proxy.Running(), proxy.Output())
		proxy.Kill()
		r.pause()
		start()
	})
}
