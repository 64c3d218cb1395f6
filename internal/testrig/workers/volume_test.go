package workers

import (
	"encoding/json"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/relay"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
	"github.com/fdengine/fullduplex/redis"
)

var (
	volumeJobs = flag.Int("jobs", 200_000, "jobs in each run of TestCuts and TestFailover")
	volumeCuts = flag.Int("cuts", 20, "cuts in each of those runs")
)

// logEverything makes a server's append-only file a record of all its writes.
var logEverything = []string{
	"--appendonly", "yes", "--appendfsync", "no", "--auto-aof-rewrite-percentage", "0", "--aof-use-rdb-preamble", "no",
}

// load enqueues jobs from one goroutine through connections that are cut, while a worker with a
// direct connection runs and removes them.
type load struct {
	*rig
	cutter cutter
	sent   int

	pending sync.WaitGroup
	// The callbacks own these until pending is zero.
	ids  []string
	errs []error
}

func newLoad(t *testing.T, in installation, server *testserver.Redis) *load {
	require.GreaterOrEqual(t, *volumeCuts, 2, "-cuts")
	require.Greater(t, *volumeJobs, 10**volumeCuts, "-jobs")
	l := &load{rig: newRig(t, in, server)}
	l.settings.Volume = true
	l.settings.RemoveOnComplete = true
	l.settings.Concurrency = 2
	return l
}

// sendUpTo enqueues jobs until total have been accepted.
func (l *load) sendUpTo(total int) {
	for ; l.sent < total; l.sent++ {
		l.pending.Add(1)
		require.NoError(l.tb, l.ours.EnqueueAsync(l.tb.Context(), l.job("record", strconv.Itoa(l.sent)), l.done))
	}
}

func (l *load) done(id string, err error) {
	defer l.pending.Done()
	l.ids = append(l.ids, id)
	if err != nil {
		l.errs = append(l.errs, err)
	}
}

// sendThroughCut is like sendUpTo, but loses the reply to a batch that the server has run. The cut
// waits for beforeCut, which runs while that reply is held back.
func (l *load) sendThroughCut(total int, beforeCut func()) {
	pushes := func() int {
		info, err := l.server.Do("INFO", "commandstats")
		assert.NoError(l.tb, err)
		return calls(fmt.Sprint(info), l.push)
	}
	var held atomic.Bool
	proceed := make(chan struct{})
	release := sync.OnceFunc(func() { close(proceed) })
	defer release()
	l.cutter.cutWhen(func() func() bool {
		before := pushes()
		return func() bool {
			if held.Load() || pushes() == before {
				return false
			}
			held.Store(true)
			if beforeCut != nil {
				<-proceed
			}
			return true
		}
	})
	l.sendUpTo(total)
	l.await("a batch", held.Load)
	if beforeCut != nil {
		beforeCut()
	}
}

// begin makes the first cut. The worker removes the job before the producer resends it, so that
// the job's id cannot reveal the resend.
func (l *load) begin() {
	l.sendUpTo(1)
	l.pending.Wait()
	l.awaitRuns(1)
	l.sendThroughCut(2, func() {
		id := l.awaitRuns(2)[1].ID
		l.await("the job's removal", func() bool { return l.server.Int("EXISTS", l.list, l.hash+id) == 0 })
	})
}

// cutRange makes the cuts first to last, counted from 1, each within its share of the jobs.
func (l *load) cutRange(first, last int) {
	for cut := first; cut <= last; cut++ {
		l.sendThroughCut(*volumeJobs*cut / *volumeCuts, nil)
	}
}

// verify waits for all jobs, and compares them with the server's append-only file.
func (l *load) verify(start time.Time) {
	l.pending.Wait()
	took, stats := time.Since(start), l.ours.Stats()
	require.Zero(l.tb, len(l.errs), "jobs failed, first with %v", l.errs[:min(1, len(l.errs))])
	require.Len(l.tb, l.ids, *volumeJobs)
	stored := l.stored()
	for _, id := range l.ids {
		require.Equal(l.tb, 1, stored[id], "times that job %s was stored", id)
	}
	require.Equal(l.tb, *volumeJobs, len(stored))
	require.Equal(l.tb, *volumeCuts, l.cutter.cuts())
	require.Positive(l.tb, stats.Deduplicated)
	fmt.Printf("%-28s jobs=%d stored-once=%d errors=0 cuts=%d deduplicated-batches=%d ran=%d took=%s\n",
		l.tb.Name(), len(l.ids), len(stored), l.cutter.cuts(), stats.Deduplicated, len(l.runs()), took.Round(time.Second/10))
}

// pushed returns the elements that were pushed to the queue, and passes each command to see. A push
// does not count if an LTRIM in the same transaction took it back, which no worker can observe.
func (r *rig) pushed(see func(cmd []string)) (pushed []string) {
	files, err := filepath.Glob(filepath.Join(r.server.Dir(), "appendonlydir", "*.aof"))
	require.NoError(r.tb, err)
	if len(files) == 0 { // Redis before 7.0 writes a single file.
		files = []string{filepath.Join(r.server.Dir(), "appendonly.aof")}
	}
	for _, name := range files {
		file, err := os.Open(name)
		require.NoError(r.tb, err)
		defer file.Close()
		committed := len(pushed)
		for cmd := range testserver.Commands(file) {
			see(cmd)
			switch name := strings.ToUpper(cmd[0]); {
			case name == "MULTI" || name == "EXEC":
				committed = len(pushed)
			case name == r.push && cmd[1] == r.list:
				pushed = append(pushed, cmd[2:]...)
			case name == "LTRIM" && cmd[1] == r.list:
				n, err := strconv.Atoi(cmd[2])
				require.NoError(r.tb, err)
				require.Equal(r.tb, "-1", cmd[3])
				require.LessOrEqual(r.tb, n, len(pushed)-committed, "LTRIM removed earlier jobs")
				pushed = pushed[:len(pushed)-n]
			}
		}
	}
	return pushed
}

// stored returns how often each job was pushed to the queue.
func (l *load) stored() map[string]int {
	counts := map[string]int{}
	for _, element := range l.pushed(func([]string) {}) {
		counts[l.idOf(element)]++
	}
	return counts
}

// idOf returns the id of the job that an element of the queue stands for.
func (l *load) idOf(element string) string {
	if l.hash != "" {
		return element
	}
	var job struct {
		JID     string
		Headers struct{ ID string }
	}
	require.NoError(l.tb, json.Unmarshal([]byte(element), &job))
	return job.JID + job.Headers.ID
}

func TestCuts(t *testing.T) {
	skipIfNone(t, newest())
	for _, in := range newest() {
		t.Run(in.String(), func(t *testing.T) {
			l := newLoad(t, in, testserver.StartRedis(t, testserver.RedisOptions{Args: logEverything}))
			l.ours = l.connect(redis.Options{Addr: l.cutter.relayTo(t, l.server.Addr()).Addr()})
			l.startWorker()
			l.begin()
			start := time.Now()
			l.cutRange(2, *volumeCuts)
			l.verify(start)
			l.awaitRuns(3)
			ran := map[string]bool{}
			for _, run := range l.runs() {
				require.False(t, ran[run.ID], "job %s ran twice", run.ID)
				ran[run.ID] = true
			}
		})
	}
}

// Halfway through the cuts, the primary is killed while it owes the producer a reply.
func TestFailover(t *testing.T) {
	skipIfNone(t, newest())
	for _, in := range newest() {
		t.Run(in.String(), func(t *testing.T) {
			group := testserver.StartSentinel(t, logEverything...)
			setDownAfter := func(d time.Duration) {
				for _, s := range group.Sentinels {
					s.Text("SENTINEL", "SET", testserver.PrimaryName, "down-after-milliseconds", fmt.Sprint(d.Milliseconds()))
				}
			}
			setDownAfter(time.Minute) // Prevent spurious failovers on a busy machine.
			group.AwaitHealthy()
			primary, _ := group.AwaitPrimary(nil)

			l, relays := newLoad(t, in, primary), map[string]*relay.Relay{}
			for _, node := range group.Nodes {
				relays[node.Addr()] = l.cutter.relayTo(t, node.Addr())
			}
			l.settings.producer.Replicas = 1
			l.ours = l.connect(redis.Options{Addrs: group.Addrs(), MasterName: testserver.PrimaryName, Map: func(addr string) string {
				if r := relays[addr]; r != nil {
					return r.Addr()
				}
				return addr
			}})
			worker := l.startWorker()
			l.begin()
			start, half := time.Now(), *volumeCuts/2
			l.cutRange(2, half)
			l.pending.Wait() // The producer must have room for the next jobs while the reply is held back.
			l.sendThroughCut(l.sent+min(2000, *volumeJobs / *volumeCuts), primary.Kill9)
			worker.stop()
			setDownAfter(3 * time.Second)
			l.server, _ = group.AwaitPrimary(primary)
			setDownAfter(time.Minute)

			l.settings.Addr = l.server.Addr()
			ranBefore := len(l.runs())
			l.startWorker()
			l.cutRange(half+2, *volumeCuts)
			l.sendUpTo(*volumeJobs)
			l.awaitRuns(ranBefore + 1)
			l.verify(start)
		})
	}
}
