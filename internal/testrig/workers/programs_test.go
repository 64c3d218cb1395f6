package workers

import (
	"bufio"
	"encoding/json"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/enqueue"
	"github.com/fdengine/fullduplex/internal/testrig/process"
)

// The states in which a client lists and counts jobs.
const (
	waiting   = "waiting"
	scheduled = "scheduled"
	active    = "active"
	retrying  = "retry"  // failed, and waiting for the next try
	failed    = "failed" // failed for good
)

// request is one operation of a framework's client.
type request struct {
	Op    string `json:"op"`
	State string `json:"state,omitempty"`

	ID      string         `json:"id,omitempty"`
	Task    string         `json:"task,omitempty"`
	Args    []any          `json:"args,omitempty"`
	Kwargs  map[string]any `json:"kwargs,omitempty"`
	Payload []byte         `json:"payload,omitempty"`
	Due     int64          `json:"due,omitempty"` // in Unix milliseconds
	Tries   int            `json:"tries,omitempty"`
	Timeout int            `json:"timeout,omitempty"` // in seconds

	Limit  int `json:"limit,omitempty"`  // for "limit": the queue's concurrency
	Passes int `json:"passes,omitempty"` // for "bulk": how often to enqueue the lines of the file "jobs"
}

// view is a job as a worker or an inspection API presents it.
type view struct {
	ID, Task, Error string
	Args, Kwargs    json.RawMessage
	Payload         []byte
	Headers         map[string]string // asynq
	ETA             string            // Celery: the task's request.eta
	Shown           []string          // RQ: the description; Celery: argsrepr and kwargsrepr
	At              int64             // when the worker started it, in Unix milliseconds
}

// program is a running worker or client. It is stopped when the test ends.
type program struct {
	*process.Process
	tb       testing.TB
	requests io.Writer
	replies  *bufio.Reader
	stop     func()
}

// command prepares the framework's program. It gets a minimal environment, because variables such
// as CELERY_BROKER_URL would point it at another server.
func (in installation) command(tb testing.TB, mode string) *exec.Cmd {
	file, err := filepath.Abs(filepath.Join(*programs, in.program))
	require.NoError(tb, err)
	env := []string{"PATH=" + os.Getenv("PATH"), "HOME=" + os.Getenv("HOME"), "PYTHONDONTWRITEBYTECODE=1", "LANG=C.UTF-8"}
	cmd := exec.Command(in.path, file, mode)
	switch in.framework {
	case asynq:
		cmd = exec.Command(in.path, mode)
	case bullmq:
		cmd, env = exec.Command("node", file, mode), append(env, "NODE_PATH="+in.path)
	}
	// A local time other than UTC exposes a timestamp without its zone.
	cmd.Env = append(env, "TZ=Asia/Kolkata")
	return cmd
}

// start runs cmd in the rig's directory and with its settings. Unless the program answers requests,
// its standard output goes to its log.
func (r *rig) start(cmd *exec.Cmd, answers bool) *program {
	encoded, err := json.Marshal(r.settings)
	require.NoError(r.tb, err)
	cmd.Dir, cmd.Env = r.dir, append(cmd.Env, "SETTINGS="+string(encoded))
	requests, err := cmd.StdinPipe()
	require.NoError(r.tb, err)
	p := &program{tb: r.tb, requests: requests}
	if answers {
		replies, err := cmd.StdoutPipe()
		require.NoError(r.tb, err)
		p.replies = bufio.NewReader(replies)
	}
	p.Process, err = process.Start(cmd, filepath.Join(r.tb.TempDir(), "log"))
	require.NoError(r.tb, err)
	p.stop = sync.OnceFunc(func() {
		_ = requests.Close()
		defer time.AfterFunc(process.Timeout, p.Kill).Stop()
		<-p.Done()
	})
	r.tb.Cleanup(func() {
		p.stop()
		if output := p.Output(); r.tb.Failed() && output != "" {
			r.tb.Logf("%s:\n%s", cmd, output[max(0, len(output)-3000):])
		}
	})
	return p
}

// ask performs a request and decodes its result.
func ask[T any](p *program, req request) (result T) {
	p.tb.Helper()
	defer time.AfterFunc(process.Timeout, p.Kill).Stop()
	require.NoError(p.tb, json.NewEncoder(p.requests).Encode(req))
	line, err := p.replies.ReadBytes('\n')
	require.NoError(p.tb, err, "the client did not answer %q", req.Op)
	require.NoError(p.tb, json.Unmarshal(line, &result), "%s", line)
	return result
}

func (p *program) do(op string)             { ask[any](p, request{Op: op}) }
func (p *program) list(state string) []view { return ask[[]view](p, request{Op: "list", State: state}) }
func (p *program) count(state string) int   { return ask[int](p, request{Op: "count", State: state}) }

// add enqueues a job with the framework's own client, and returns its id.
func (p *program) add(j enqueue.Job) string {
	req := request{
		Op: "add", ID: j.ID, Task: j.Task, Args: j.Args, Kwargs: j.Kwargs, Payload: j.Payload,
		Tries: j.Tries, Timeout: int(j.Timeout / time.Second),
	}
	if !j.Due.IsZero() {
		req.Due = j.Due.UnixMilli()
	}
	return ask[string](p, req)
}
