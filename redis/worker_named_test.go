package redis

import (
	"context"
	"fmt"
	"os"
	"regexp"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/testserver"
)

// These tests run the manual's recipe for unique and periodic jobs.

// inManual returns the first group of the pattern's match in the manual of the stream worker.
func inManual(t *testing.T, pattern string) string {
	page, err := os.ReadFile("../docs/queues/QUEUE.md")
	require.NoError(t, err)
	match := regexp.MustCompile(pattern).FindSubmatch(page)
	require.NotNil(t, match, pattern)
	return string(match[1])
}

// namedJobs is the recipe's producer.
type namedJobs struct{ *ScriptProducer }

func newNamedJobs(t *testing.T, c *Client, replicas int) namedJobs {
	script := NewScript(inManual(t, "addNamed := redis.NewScript\\(`([^`]+)`"))
	p, err := NewScriptProducer(c, script, ProducerOptions{Key: "jobs", Replicas: replicas})
	require.NoError(t, err)
	t.Cleanup(func() { _ = p.Close(); <-p.Done() })
	return namedJobs{p}
}

// add adds a job whose payload is its name.
func (p namedJobs) add(ctx context.Context, name, scope string) (id string, err error) {
	reply, err := p.Run(ctx, []string{"jobs", "{jobs}:name:" + name}, scope, name)
	if err != nil {
		return "", err
	}
	return reply.Text()
}

func TestNamedJobsWithTheListedRights(t *testing.T) {
	for _, inCluster := range []bool{false, true} {
		t.Run(fmt.Sprint("cluster=", inCluster), func(t *testing.T) {
			topologyTest(t)
			s := testserver.StartRedis(t, testserver.RedisOptions{Cluster: inCluster})
			s.Text(strings.Fields("ACL SETUSER app on >secret +cluster|slots " + inManual(t, "The producer needs `([^`]+)`"))...)
			build := New
			if inCluster {
				build = NewCluster
			}
			p := newNamedJobs(t, clientFactory(t, build, Options{Addr: s.Addr(), Username: "app", Password: "secret"})(), 0)
			add := func(name, scope string) string {
				id, err := p.add(bg, name, scope)
				require.NoError(t, err)
				return id
			}

			tick := add("tick", "once")
			first := map[string]string{}
			for _, name := range []string{"done", "dead", "parked"} {
				first[name] = add(name, "unfinished")
				require.Equal(t, first[name], add(name, "unfinished"))
			}
			require.Equal(t, 4, s.Int("XLEN", "jobs"))

			outcomes := map[string]error{"dead": ErrDoNotRetry, "parked": Snooze(time.Hour)}
			w := parkingWorker(clientFactory(t, build, Options{Addr: s.Addr()})(), func(ctx context.Context, j *Job) error {
				running, err := p.add(ctx, j.Fields["payload"], "unfinished")
				assert.NoError(t, err)
				assert.Equal(t, j.ID, running)
				return outcomes[j.Fields["payload"]]
			})
			stop := runWorker(t, w)
			awaitParked(t, s, 1)
			awaitEntries(t, s, "jobs", 1)
			stop()

			require.Equal(t, tick, add("tick", "once"))
			require.Equal(t, first["parked"], add("parked", "unfinished"))
			requireCanceled(t, w, s.Text("GET", "{jobs}:name:parked"))
			for name, id := range first {
				require.NotEqual(t, id, add(name, "unfinished"), name)
			}
			require.Equal(t, len(first), s.Int("XLEN", "jobs"))
		})
	}
}

// Three schedulers add every tick, and the primary is killed meanwhile. The survivor must hold each tick
// once, under the id that every scheduler was given.
func TestNamedTicksSurviveAFailover(t *testing.T) {
	topologyTest(t)
	const schedulers, ticks = 3, 100
	nodes := testserver.StartNodes(t, 2)
	old := nodes[0]
	heir, other := nodes[1], nodes[2]
	ctx, cancel := context.WithTimeout(bg, 3*time.Minute)
	var running sync.WaitGroup
	defer running.Wait()
	defer cancel()

	var ids [schedulers][ticks]string
	var added atomic.Int32
	killed, reportKill := context.WithCancel(ctx)
	defer reportKill()
	for i := range schedulers {
		p := newNamedJobs(t, connect(t, Options{Addrs: []string{old.Addr(), heir.Addr(), other.Addr()}}), 2)
		running.Go(func() {
			for tick := range ticks {
				if tick == ticks-1 { // even on a fast machine, some calls meet the failover
					<-killed.Done()
				}
				id, err := p.add(ctx, fmt.Sprint(tick), "once")
				for err != nil && ctx.Err() == nil { // the manual says that a call is safe to repeat
					time.Sleep(10 * time.Millisecond)
					id, err = p.add(ctx, fmt.Sprint(tick), "once")
				}
				ids[i][tick] = id
				added.Add(1)
			}
		})
	}

	awaitWorker(t, func() bool { return added.Load() >= schedulers })
	old.Kill9()
	reportKill()
	heir.Text("REPLICAOF", "NO", "ONE")
	makeReplica(other, heir)
	makeReplica(testserver.StartRedis(t, testserver.RedisOptions{}), heir)
	running.Wait()
	require.NoError(t, ctx.Err())

	entries := rowsOf(t, heir, "XRANGE", "jobs", "-", "+")
	require.Len(t, entries, ticks)
	for tick, entry := range entries {
		for i := range schedulers {
			require.Equal(t, []any{ids[i][tick], []any{"payload", fmt.Sprint(tick)}}, entry)
		}
	}
}
