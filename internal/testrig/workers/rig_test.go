package workers

import (
	"bytes"
	"encoding/json"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/enqueue"
	"github.com/fdengine/fullduplex/internal/testrig/process"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
	"github.com/fdengine/fullduplex/redis"
)

// rig is a server with the programs and the producer of one framework. Each of those starts on first
// use, so a test can change the settings before.
type rig struct {
	installation
	tb       testing.TB
	server   *testserver.Redis // the primary that holds the queue
	dir      string            // the programs' working directory
	settings settings

	ours   *enqueue.Producer
	theirs *program
}

func startRig(tb testing.TB, in installation) *rig {
	return newRig(tb, in, testserver.StartRedis(tb, testserver.RedisOptions{}))
}

func newRig(tb testing.TB, in installation, server *testserver.Redis) *rig {
	r := &rig{
		installation: in, tb: tb, server: server, dir: tb.TempDir(),
		settings: settings{Addr: server.Addr(), Queue: queue, Concurrency: 1},
	}
	r.write("ran", nil)
	r.write("hold", nil)
	return r
}

// write replaces the file in one step, because a program that has just started may be reading it.
func (r *rig) write(name string, data []byte) {
	path := filepath.Join(r.dir, name)
	require.NoError(r.tb, os.WriteFile(path+".new", data, 0o600))
	require.NoError(r.tb, os.Rename(path+".new", path))
}

// release lets the jobs of the task "hold" finish.
func (r *rig) release() { require.NoError(r.tb, os.Remove(filepath.Join(r.dir, "hold"))) }

func (r *rig) startWorker() *program { return r.start(r.command(r.tb, "work"), false) }

// client returns the framework's own client.
func (r *rig) client() *program {
	if r.theirs == nil {
		r.theirs = r.start(r.command(r.tb, "client"), true)
	}
	return r.theirs
}

// connect returns a new producer on a client of its own.
func (r *rig) connect(o redis.Options) *enqueue.Producer {
	newClient := redis.New
	if r.settings.Cluster {
		newClient = redis.NewCluster
	}
	c, err := newClient(o)
	require.NoError(r.tb, err)
	r.tb.Cleanup(func() { _ = c.Close(); <-c.Done() })
	p, err := r.newProducer(c, r.settings)
	require.NoError(r.tb, err)
	r.tb.Cleanup(func() { _ = p.Close(); <-p.Done() })
	return p
}

func (r *rig) producer() *enqueue.Producer {
	if r.ours == nil {
		r.ours = r.connect(redis.Options{Addr: r.settings.Addr})
	}
	return r.ours
}

// enqueue adds a job with our producer, and returns its id.
func (r *rig) enqueue(j enqueue.Job) string {
	r.tb.Helper()
	id, err := r.producer().Enqueue(r.tb.Context(), j)
	require.NoError(r.tb, err)
	return id
}

// await polls until done returns true.
func (r *rig) await(what string, done func() bool) {
	r.tb.Helper()
	for start := time.Now(); !done(); time.Sleep(50 * time.Millisecond) {
		require.Less(r.tb, time.Since(start), process.Timeout, "waiting for %s", what)
	}
}

// runs returns the jobs that workers have started, in that order.
func (r *rig) runs() (runs []view) {
	text, err := os.ReadFile(filepath.Join(r.dir, "ran"))
	require.NoError(r.tb, err)
	for line := range bytes.Lines(text[:bytes.LastIndexByte(text, '\n')+1]) {
		var run view
		require.NoError(r.tb, json.Unmarshal(line, &run))
		runs = append(runs, run)
	}
	return runs
}

// awaitRuns waits for at least n runs, and returns all.
func (r *rig) awaitRuns(n int) (runs []view) {
	r.tb.Helper()
	r.await(strconv.Itoa(n)+" runs", func() bool { runs = r.runs(); return len(runs) >= n })
	return runs
}

// awaitIn waits until the inspection API lists a job in a state, and returns the job.
func (r *rig) awaitIn(state, id string) (job view) {
	r.tb.Helper()
	r.await("a job in the state "+state, func() bool {
		jobs := r.client().list(state)
		i := slices.IndexFunc(jobs, func(j view) bool { return j.ID == id })
		if i >= 0 {
			job = jobs[i]
		}
		return i >= 0
	})
	return job
}

// awaitIdle waits until a worker has looked for a job in vain. asynq's polls, and starts each attempt
// with EXISTS. The others block.
func (r *rig) awaitIdle() {
	r.tb.Helper()
	before := calls(r.server.Text("INFO", "commandstats"), "EXISTS")
	r.await("an idle worker", func() bool {
		if r.framework == asynq {
			return calls(r.server.Text("INFO", "commandstats"), "EXISTS") >= before+2
		}
		return !strings.Contains(r.server.Text("INFO", "clients"), "\nblocked_clients:0")
	})
}

// calls returns how often a command has run, according to the text of INFO commandstats.
func calls(info, command string) (n int) {
	if m := regexp.MustCompile(`cmdstat_` + strings.ToLower(command) + `:calls=(\d+)`).FindStringSubmatch(info); m != nil {
		n, _ = strconv.Atoi(m[1])
	}
	return n
}

// texts runs a command whose reply is an array of strings.
func (r *rig) texts(command ...string) (texts []string) {
	reply, err := r.server.Do(command...)
	require.NoError(r.tb, err)
	for _, element := range reply.([]any) {
		texts = append(texts, element.(string))
	}
	return texts
}

func idsOf(jobs []view) (ids []string) {
	for _, j := range jobs {
		ids = append(ids, j.ID)
	}
	return ids
}
