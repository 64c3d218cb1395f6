package main

import (
	"flag"
	"fmt"
	"os"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/jobs/internal/jobdtest"
)

// These flags size the failover tests. "make failover" sets larger values.
var (
	count    = flag.Int("failover.faults", 3, "faults, the kinds by turns")
	every    = flag.Duration("failover.every", 300*time.Millisecond, "time between two of them, twice")
	failover = flag.Duration("failover.after", time.Second, "silence after which a new primary is elected")
	batch    = flag.Int("failover.batch", 32, "submits that a connection has under way")
	clients  = flag.Int("failover.clients", 8, "connections")
	control  = flag.Bool("failover.control", false, "also run what must find duplicates")
)

// faults lists the faults to inject into a three-node cluster. Each one ends with all nodes running
// again.
var faults = []struct {
	name string
	run  func(c *nodes)
}{
	{"primary killed", func(c *nodes) {
		p := c.primary()
		p.Process().Kill()
		c.primary()
		c.restart(p)
	}},
	{"primary killed", func(c *nodes) { // listed twice, so that the second kill may hit a node that has just restarted or caught up
		p := c.primary()
		p.Process().Kill()
		c.primary()
		c.restart(p)
	}},
	{"primary told to end", func(c *nodes) {
		p := c.primary()
		require.NoError(c.t, p.Process().Signal(syscall.SIGTERM))
		c.primary(p)
		c.restart(p)
	}},
	{"all killed at once", func(c *nodes) {
		for _, p := range c.Nodes {
			p.Process().Kill()
		}
		c.restart(c.Nodes...)
		c.primary()
	}},
	{"primary halted", func(c *nodes) {
		p := c.primary()
		require.NoError(c.t, p.Process().Pause())
		c.primary(p)
		require.NoError(c.t, p.Process().Resume())
	}},
}

// outcome compares the jobs that were acknowledged to the submitters with the jobs that the cluster
// stores.
type outcome struct {
	acked, unique, duplicates, lost int
	resent                          int // jobs acknowledged only after a resend
	kills                           int
	took                            time.Duration
	ackGaps                         map[string][]time.Duration // by fault name: the longest acknowledgement gap of each injection, sorted
}

// submitDuringFaults submits jobs continuously while it injects count faults, then reads all jobs back.
func submitDuringFaults(c *nodes, count int) (o outcome) {
	stop := make(chan struct{})
	g := &gaps{}
	var wg sync.WaitGroup
	all := make([]*submitter, *clients)
	errs := make([]error, *clients)
	for i := range all {
		all[i] = &submitter{name: fmt.Sprint(i), addrs: c.addrs, batch: *batch, stop: stop, gaps: g}
		wg.Go(func() { errs[i] = all[i].run() })
	}
	began := time.Now()
	o.ackGaps = map[string][]time.Duration{}
	for i := range count {
		f := faults[i%len(faults)]
		time.Sleep(*every)
		g.next()
		f.run(c)
		time.Sleep(*every)
		o.ackGaps[f.name] = append(o.ackGaps[f.name], g.next())
		o.kills += map[string]int{"primary killed": 1, "all killed at once": 3}[f.name]
	}
	o.took = time.Since(began)
	close(stop)
	wg.Wait()
	for _, err := range errs {
		require.NoError(c.t, err)
	}
	there := map[string]int{}
	for _, j := range c.list() {
		there[j.ID]++
	}
	c.t.Logf("the faults took %v, and reading the jobs back %v", o.took.Round(time.Second), (time.Since(began) - o.took).Round(time.Second))
	for _, s := range all {
		o.acked += len(s.acked)
		o.resent += s.resent
		for _, id := range s.acked {
			if there[id] == 0 {
				o.lost++
			}
		}
	}
	for _, n := range there {
		o.duplicates += n - 1
	}
	o.unique = len(there)
	for _, s := range o.ackGaps {
		slices.Sort(s)
	}
	return o
}

func TestFaultsToPrimariesLoseAndDuplicateNoAcknowledgedJob(t *testing.T) {
	o := submitDuringFaults(startNodes(t, 3, *failover), *count)
	for name, s := range o.ackGaps {
		t.Logf("longest time without an acknowledgement, %s: median %v, at most %v", name, s[len(s)/2], s[len(s)-1])
	}
	t.Logf("%d acknowledged a second, %d of all only when they were sent again", int(float64(o.acked)/o.took.Seconds()), o.resent)
	killed := o.ackGaps["primary killed"]
	t.Logf("failover: kills=%d acked=%d unique=%d duplicates=%d lost=%d gap_ms_p50=%d gap_ms_max=%d", o.kills, o.acked,
		o.unique, o.duplicates, o.lost, killed[len(killed)/2].Milliseconds(), killed[len(killed)-1].Milliseconds())
	require.Zero(t, o.lost)
	require.Zero(t, o.duplicates)
	require.Equal(t, o.acked, o.unique)
}

// This is the negative control of the failover test: the same run must find duplicates when jobd is
// built without its check for existing IDs.
func TestSameRunFindsDuplicatesWithoutTheIDCheck(t *testing.T) {
	const file = "internal/queue/limits.go"
	source, err := os.ReadFile("../../" + file)
	require.NoError(t, err)
	const check = "if j := s.find(q.ID);"
	require.Contains(t, string(source), check) // before the skip, so that make test notices a stale patch
	if !*control {
		t.Skip("make failover runs it")
	}
	name, err := jobdtest.Build(t.TempDir(), jobdtest.Overlay{file: strings.Replace(string(source), check, "if j := (*job)(nil);", 1)})
	require.NoError(t, err)
	for run := 1; ; run++ {
		o := submitDuringFaults(startNodesOf(t, name, 3, *failover), 2)
		t.Logf("run %d: %d acknowledged, %d duplicates", run, o.acked, o.duplicates)
		if o.duplicates > 0 {
			return
		}
		require.Less(t, run, 5, "the test cannot find a duplicate")
	}
}
