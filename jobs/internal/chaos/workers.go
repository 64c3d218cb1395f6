package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/fdengine/fullduplex/jobs"
	"github.com/fdengine/fullduplex/jobs/internal/jobdtest"
	"github.com/fdengine/fullduplex/jobs/wire"
)

// lease is the workers' lease duration. It is shorter than many faults, so that leases do expire.
const lease = 2 * time.Second

const runsFile = "runs.log"

// script is the shell command that worker processes run for each job. It appends the run to the
// file $0. A tenth of the jobs are slow, so that faults hit busy workers, and a tenth of the jobs
// in retryQueue fail once. If the worker is killed before it passes the payload, no run is
// recorded.
const script = `read -r payload
[ -n "$payload" ] || exit 1
echo "$JOBD_ID $JOBD_RUN $JOBD_TOKEN $payload" >>"$0"
case $JOBD_ID/$JOBD_RUN in
*0/*) sleep 0.8 ;;
retry-*1/1) exit 1 ;;
esac`

// worker is a jobd work process that can be restarted.
type worker struct {
	name, queue, dir string
	cluster          *jobdtest.Cluster

	claim   sync.Mutex // held by a fault while it uses the fields below
	starts  int
	process jobdtest.Process
}

// start returns once the worker has joined the cluster. By then it handles SIGTERM.
func (w *worker) start(ctx context.Context) (err error) {
	w.starts++
	name := fmt.Sprint(w.name, ".", w.starts)
	cmd := exec.Command(w.cluster.Binary, "work", "--to", w.cluster.URL(), "--queue", w.queue, "--name", name,
		"--parallel", "4", "--lease", lease.String(), "--", "sh", "-c", script, filepath.Join(w.dir, runsFile))
	if w.process, err = jobdtest.Start(cmd, filepath.Join(w.dir, w.name+".log")); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, jobdtest.Timeout)
	defer cancel()
	return jobdtest.Await(ctx, name+" to join", func() error {
		stats, err := w.cluster.Client.Stats(ctx)
		if err == nil && !slices.ContainsFunc(stats.Members, func(m wire.Joined) bool { return m.Name == name }) {
			err = errors.New("the leader does not list it")
		}
		return err
	})
}

// workers holds the consumers of all queues. Only the run's main goroutine may call its methods.
type workers struct {
	cluster     *jobdtest.Cluster
	ledger      *ledger
	once, retry []*worker
	runs        string // path of the file to which the workers' shell script appends each run
	collected   int    // bytes of the runs file already added to the ledger

	// One entry for each jobs.Worker that runs inside this process.
	cancels []context.CancelFunc
	results []chan error
}

func newWorkers(c *jobdtest.Cluster, l *ledger, dir string) *workers {
	ws := &workers{cluster: c, ledger: l, runs: filepath.Join(dir, runsFile)}
	pair := func(queue string) (pair []*worker) {
		for i := range 2 {
			name := fmt.Sprintf("worker-%s%d", queue, i+1)
			pair = append(pair, &worker{name: name, queue: queue, dir: dir, cluster: c})
		}
		return pair
	}
	ws.once, ws.retry = pair(onceQueue), pair(retryQueue)
	return ws
}

func (ws *workers) all() []*worker { return slices.Concat(ws.once, ws.retry) }

func (ws *workers) start(ctx context.Context) error {
	err := os.WriteFile(ws.runs, nil, 0o600)
	for _, w := range ws.all() {
		err = errors.Join(err, w.start(ctx))
	}
	ws.consume(ctx, bulkQueue, 1)
	return err
}

// consume starts a jobs.Worker inside this process.
func (ws *workers) consume(ctx context.Context, queue string, parallel int) {
	record := ws.ledger.ran
	if parallel == 1 {
		record = ws.ledger.ranInOrder
	}
	w := jobs.Worker{
		Options: ws.cluster.Options(), Queue: queue, Name: "worker-" + queue, Parallel: parallel, Lease: lease,
		Handle: func(_ context.Context, j *wire.Record) ([]byte, error) {
			record(j)
			return nil, nil
		},
	}
	ctx, cancel := context.WithCancel(ctx)
	result := make(chan error, 1)
	ws.cancels, ws.results = append(ws.cancels, cancel), append(ws.results, result)
	go func() { result <- w.Run(ctx) }()
}

// collect moves the runs that the worker processes have recorded into the ledger.
func (ws *workers) collect() error {
	data, err := os.ReadFile(ws.runs)
	if err != nil {
		return err
	}
	for line := range bytes.Lines(data[ws.collected : bytes.LastIndexByte(data, '\n')+1]) {
		var j wire.Record
		if _, err := fmt.Sscan(string(line), &j.ID, &j.Runs, &j.Token, &j.Payload); err != nil {
			return fmt.Errorf("%s: %q: %w", ws.runs, line, err)
		}
		ws.ledger.ran(&j)
		ws.collected += len(line)
	}
	return nil
}

// stop stops all workers cleanly.
func (ws *workers) stop(ctx context.Context) (err error) {
	for _, cancel := range ws.cancels {
		cancel()
	}
	for _, w := range ws.all() {
		err = errors.Join(err, w.process.Terminate(ctx))
	}
	for _, result := range ws.results {
		select {
		case failure := <-result:
			err = errors.Join(err, failure)
		case <-time.After(jobdtest.Timeout):
			err = errors.Join(err, errors.New("a jobs.Worker did not stop"))
		}
	}
	return err
}

// kill kills the workers without waiting for the cluster, which may be down.
func (ws *workers) kill() {
	for _, cancel := range ws.cancels {
		cancel()
	}
	for _, w := range ws.all() {
		w.process.Kill()
	}
}
