package frameworks

import (
	"bufio"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"sync/atomic"
	"time"

	"github.com/stretchr/testify/require"
)

// command prepares the framework's program, which is killed when the run ends. It gets a minimal
// environment, because variables such as CELERY_BROKER_URL would point it at another server.
func (r *run) command(logName string, args ...string) *exec.Cmd {
	program, err := filepath.Abs(filepath.Join(*programs, r.framework.program))
	require.NoError(r.t, err)
	log, err := os.OpenFile(r.path(logName+".log"), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	require.NoError(r.t, err)
	r.t.Cleanup(func() { _ = log.Close() })
	cmd := exec.CommandContext(r.t.Context(), r.framework.interpreter, append([]string{program}, args...)...)
	cmd.Dir = r.dir
	cmd.Stdout = log
	cmd.Stderr = log
	cmd.Env = append(r.servers.env(), "PYTHONDONTWRITEBYTECODE=1", "LANG=C.UTF-8")
	for _, name := range []string{"PATH", "HOME", "NODE_PATH"} {
		cmd.Env = append(cmd.Env, name+"="+os.Getenv(name))
	}
	return cmd
}

type worker struct {
	queue  string
	exited atomic.Bool
}

func (r *run) startWorker(queue string) *worker {
	w := &worker{queue: queue}
	cmd := r.command(queue, "work", queue)
	require.NoError(r.t, cmd.Start())
	r.goroutines.Go(func() {
		_ = cmd.Wait() // Every exit counts: RQ gives up with status 0.
		w.exited.Store(true)
	})
	return w
}

// producer drives the framework's producer process, which enqueues one job at a time. It is not
// safe for concurrent use.
type producer struct {
	requests, log io.Writer
	replies       *bufio.Scanner
	process       *os.Process
	confirmed     []string
	failed        int
}

func (r *run) startProducer() *producer {
	cmd := r.command("producer", "produce")
	cmd.Stdout = nil
	requests, err := cmd.StdinPipe()
	require.NoError(r.t, err)
	replies, err := cmd.StdoutPipe()
	require.NoError(r.t, err)
	require.NoError(r.t, cmd.Start())
	r.goroutines.Go(func() { _ = cmd.Wait() })
	return &producer{requests: requests, log: cmd.Stderr, replies: bufio.NewScanner(replies), process: cmd.Process}
}

// add enqueues a job and reports whether the framework confirmed it. If the producer hangs, it is
// killed and all later calls fail.
func (p *producer) add(queue string) bool {
	watchdog := time.AfterFunc(2*stallTimeout, func() { _ = p.process.Kill() })
	defer watchdog.Stop()
	id := fmt.Sprintf("job-%s-%d", queue, len(p.confirmed)+p.failed)
	reply := "the producer exited or hung"
	if _, err := fmt.Fprintln(p.requests, queue, id); err == nil && p.replies.Scan() {
		reply = p.replies.Text()
	}
	if reply != "ok" {
		p.failed++
		fmt.Fprintln(p.log, time.Now().Format(time.StampMilli), id, reply)
		return false
	}
	p.confirmed = append(p.confirmed, id)
	return true
}

// addMany calls add n times and returns the number of failures.
func (p *producer) addMany(queue string, n int) (failed int) {
	for range n {
		if !p.add(queue) {
			failed++
		}
	}
	return failed
}
