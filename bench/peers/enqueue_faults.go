package main

import (
	"context"
	"errors"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/go-redis/v9/logging"

	"github.com/fdengine/fullduplex/internal/testrig/memnet"
	"github.com/fdengine/fullduplex/internal/testrig/relay"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
)

// enqueueFaults are the scenarios that compare how clients enqueue jobs during failures. Each
// starts its own servers.
var enqueueFaults = map[string]func(tb testing.TB, who string, length time.Duration) faultCounts{
	"cuts": underCuts, "failover": underFailover,
}

// faultCounts counts the acknowledged, failed, duplicated and lost jobs of a fault scenario.
type faultCounts struct{ Acked, Errors, Duplicated, Lost int }

// measureFaultCounts runs the named fault scenario for one client, without needing `go test`.
func measureFaultCounts(scenario, who string, length time.Duration) (h faultCounts, err error) {
	logging.Disable()
	err = errors.New("the scenario failed")
	testing.Init()
	testing.Benchmark(func(b *testing.B) { // used only to obtain a testing.TB
		h, err = enqueueFaults[scenario](b, who, length), nil
		b.SkipNow() // stops Benchmark from running the function again
	})
	return h, err
}

// underCuts enqueues jobs through a TCP relay that closes each connection at the first reply after
// the connection is 250 ms old.
func underCuts(tb testing.TB, who string, length time.Duration) faultCounts {
	server, _ := testserver.StartReplicated(tb)
	proxy, err := relay.New(server.Addr())
	if err != nil {
		tb.Fatal(err)
	}
	defer proxy.Close()
	proxy.OnLink(func(l *relay.Link) {
		time.AfterFunc(250*time.Millisecond, func() { l.Lanes(relay.Replies)[0].CutAfter(1, memnet.Cut{Drop: true}) })
	})
	return enqueueDuring(tb, who, destination{addr: proxy.Addr()}, func() *testserver.Redis {
		time.Sleep(length)
		return server
	})
}

// underFailover enqueues jobs during a Sentinel failover. It stops replication 200 ms before it
// kills the primary.
func underFailover(tb testing.TB, who string, length time.Duration) faultCounts {
	s := testserver.StartSentinel(tb)
	return enqueueDuring(tb, who, destination{addr: s.Addrs()[0], master: testserver.PrimaryName}, func() *testserver.Redis {
		time.Sleep(length / 5)
		old := s.Nodes[0]
		old.Text("ACL", "SETUSER", "default", "-psync", "-sync")
		old.Text("CLIENT", "KILL", "TYPE", "replica")
		time.Sleep(200 * time.Millisecond)
		old.Kill9()
		s.AwaitPrimary(old)
		s.AwaitHealthy()
		time.Sleep(length / 5)
		primary, _ := s.AwaitPrimary(old)
		return primary
	})
}

// enqueueDuring has 256 callers add numbered jobs, with 10 ms between their calls, while the fault
// function runs. It then counts the jobs on the server that the fault function returned.
func enqueueDuring(tb testing.TB, who string, to destination, fault func() *testserver.Redis) (h faultCounts) {
	e, err := enqueuers[who](to)
	if err != nil {
		tb.Fatal(err)
	}
	defer e.close()
	var (
		callers sync.WaitGroup
		last    atomic.Int64
		stop    atomic.Bool
		acked   [256][]string
	)
	for i := range acked {
		callers.Go(func() {
			for ; !stop.Load(); time.Sleep(10 * time.Millisecond) {
				if job := strconv.FormatInt(last.Add(1), 10); e.add(context.Background(), 0, job) == nil {
					acked[i] = append(acked[i], job)
				}
			}
		})
	}
	defer stop.Store(true)
	server := fault()
	stop.Store(true)
	callers.Wait()

	stored := strings.Fields(strings.Trim(server.Text("LRANGE", jobsKey, "0", "-1"), "[]"))
	present := map[string]bool{}
	for _, job := range stored {
		present[job] = true
	}
	for _, jobs := range acked {
		for _, job := range jobs {
			h.Acked++
			if !present[job] {
				h.Lost++
			}
		}
	}
	h.Errors, h.Duplicated = int(last.Load())-h.Acked, len(stored)-len(present)
	return h
}

// faultRuns is how often each enqueuer runs each fault scenario.
const faultRuns = 3

// totalFaultCounts adds up the runs of one scenario and enqueuer.
func (r *run) totalFaultCounts(scenario, who string) (total faultCounts) {
	for range faultRuns {
		counts := runScenario[faultCounts](r, scenario, who, "", 3*time.Second)
		total.Acked += counts.Acked
		total.Errors += counts.Errors
		total.Duplicated += counts.Duplicated
		total.Lost += counts.Lost
	}
	return total
}

// faultTable runs the fault scenarios for each enqueuer and formats the counts as a table.
func (r *run) faultTable() string {
	var rows [][]string
	for _, who := range []string{producerWait, producer, plainPush, rueidisPush, goRedisPush, goRedisAuto, goRedisDuplex, goRedisWait} {
		row := []string{who, number3(r.results.mean(pushing[0], who, rate))}
		for _, scenario := range []string{"cuts", "failover"} {
			h := r.totalFaultCounts(scenario, who)
			row = append(row, strconv.Itoa(h.Acked), strconv.Itoa(h.Errors), strconv.Itoa(h.Duplicated), strconv.Itoa(h.Lost))
		}
		rows = append(rows, row)
	}
	return markdown([]string{
		"jobs", "thousand/s without faults", "cuts: acknowledged", "errors", "duplicated", "lost", "failover: acknowledged", "errors", "duplicated", "lost",
	}, rows)
}
