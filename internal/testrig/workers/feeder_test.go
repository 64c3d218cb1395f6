package workers

import (
	"context"
	"encoding/json"
	"io"
	"log"
	"os"
	"os/exec"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/enqueue"
	"github.com/fdengine/fullduplex/redis"
)

// feederVariable names a framework. If it is set, the test binary runs as a feeder: a client that
// answers the request "bulk" with our producer. A process of its own has its own peak memory.
const feederVariable = "WORKERS_FEEDER"

func (r *rig) startFeeder() *program {
	self, err := os.Executable()
	require.NoError(r.tb, err)
	cmd := exec.Command(self)
	cmd.Env = []string{feederVariable + "=" + r.name}
	return r.start(cmd, true)
}

func runFeeder(f *framework) {
	check := func(err error) {
		if err != nil {
			log.Panic(err)
		}
	}
	var s settings
	check(json.Unmarshal([]byte(os.Getenv("SETTINGS")), &s))
	c, err := redis.New(redis.Options{Addr: s.Addr})
	check(err)
	file, err := os.ReadFile("jobs")
	check(err)
	var jobs []enqueue.Job
	for line := range strings.Lines(string(file)) {
		jobs = append(jobs, f.job("record", strings.TrimSpace(line)))
	}

	for requests := json.NewDecoder(os.Stdin); ; {
		var req request
		if err = requests.Decode(&req); err == io.EOF {
			return
		}
		check(err)
		p, err := f.newProducer(c, s) // The benchmark flushes the server between requests.
		check(err)
		var failures atomic.Int64
		var pending sync.WaitGroup
		done := func(_ string, err error) {
			if err != nil {
				failures.Add(1)
			}
			pending.Done()
		}
		for range req.Passes {
			for _, job := range jobs {
				pending.Add(1)
				check(p.EnqueueAsync(context.Background(), job, done))
			}
		}
		pending.Wait()
		_, err = p.Shutdown(context.Background())
		check(err)
		check(json.NewEncoder(os.Stdout).Encode(failures.Load()))
	}
}
