package jobdtest

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/ctxtime"
	"github.com/fdengine/fullduplex/jobs"
	"github.com/fdengine/fullduplex/jobs/wire"
)

const (
	maxJobs   = 1300
	workers   = 8
	workQueue = "work"
)

var systemFlags = []string{"--failover", "3s", "--max-jobs", fmt.Sprint(maxJobs)}

// system is three nodes with TLS, an API server, a scheduler and workers. A producer keeps
// submitting through the API.
type system struct {
	*fixture
	api    string // URL without a trailing slash
	web    *http.Client
	lastID atomic.Int64

	mu struct {
		sync.Mutex
		acked []string
		runs  map[string]int // by job id, as the workers count them
	}
}

func startSystem(t *testing.T) *system {
	slowJobd := built(t, func() (string, error) { return buildSlowJobd(t.TempDir()) })
	s := &system{fixture: fixtureWith(t, slowJobd, NewTLSCluster, 3), web: &http.Client{Transport: new(http.Transport)}}
	s.mu.runs = map[string]int{}
	s.start(s.Nodes, systemFlags...)

	api := s.spawn("api", exec.Command(s.Binary, "api", "--to", s.URL(), "--listen", "127.0.0.1:0"))
	s.await("the API's address", func() error {
		for line := range strings.Lines(api.Output()) {
			if strings.HasPrefix(line, "http://") && strings.HasSuffix(line, "/\n") {
				s.api = strings.TrimSuffix(line, "/\n")
				return nil
			}
		}
		return errors.New(api.Output())
	})

	crontab := filepath.Join(s.dir, "crontab")
	require.NoError(t, os.WriteFile(crontab, []byte("* * * * * "+workQueue+" scheduled\n"), 0o600))
	s.spawn("scheduler", exec.Command(s.Binary, "schedule", "--to", s.URL(), crontab))

	ctx, cancel := context.WithCancel(s.ctx)
	var running sync.WaitGroup
	t.Cleanup(func() {
		cancel()
		running.Wait()
		s.web.CloseIdleConnections()
	})
	s.ctx = ctx
	for i := range workers {
		w := jobs.Worker{Options: s.Options(), Name: fmt.Sprint("worker", i), Queue: workQueue, Lease: time.Minute, StopTimeout: time.Second}
		w.Handle = func(ctx context.Context, j *jobs.Record) ([]byte, error) {
			s.countRun(j.ID)
			ctxtime.Sleep(ctx, time.Duration(i)*15*time.Millisecond) // so that the workers make room at different times
			return nil, nil
		}
		running.Go(func() { _ = w.Run(ctx) }) // requireService notices a worker that has ended
	}
	running.Go(func() {
		for ctxtime.Sleep(ctx, 200*time.Millisecond) {
			s.submitNew(1)
		}
	})
	s.requireService()
	return s
}

func (s *system) await(what string, check func() error) {
	s.t.Helper()
	require.NoError(s.t, Await(s.ctx, what, check))
}

func (s *system) newID() string { return fmt.Sprint("job-", s.lastID.Add(1)) }

func (s *system) acknowledge(id string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.mu.acked = append(s.mu.acked, id)
}

func (s *system) countRun(id string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.mu.runs[id]++
}

// post sends a request to the API. A status other than 2xx is an error.
func (s *system) post(path, body string) ([]byte, error) {
	request, err := http.NewRequestWithContext(s.ctx, "POST", s.api+path, strings.NewReader(body))
	if err != nil {
		return nil, err
	}
	response, err := s.web.Do(request)
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()

	answer, err := io.ReadAll(response.Body)
	if err == nil && response.StatusCode/100 != 2 {
		err = fmt.Errorf("%s: %s: %s", path, response.Status, answer)
	}
	return answer, err
}

// submitNew submits count jobs in one request to the API, and returns how many were acknowledged.
func (s *system) submitNew(count int) (acked int) {
	var ids, items []string
	for range count {
		id := s.newID()
		ids = append(ids, id)
		items = append(items, fmt.Sprintf(`{"id":%q,"queue":%q}`, id, workQueue))
	}
	if count == 1 {
		if _, err := s.post("/jobs", items[0]); err != nil {
			return 0
		}
		s.acknowledge(ids[0])
		return 1
	}

	var batch struct{ Results []struct{ Status int } }
	answer, err := s.post("/jobs/batch", `{"jobs":[`+strings.Join(items, ",")+`]}`)
	if err != nil || json.Unmarshal(answer, &batch) != nil {
		return 0
	}
	for i, result := range batch.Results {
		if result.Status/100 == 2 {
			s.acknowledge(ids[i])
			acked++
		}
	}
	return acked
}

// heldJob is a job that a worker runs through the API, and whose lease it renews every second.
type heldJob struct {
	id, token string
	renewals  atomic.Int64
	stop      func()
}

func (s *system) hold(id string, lease time.Duration) *heldJob {
	_, err := s.Client.Submit(s.ctx, jobs.Job{ID: id, Queue: "held"})
	require.NoError(s.t, err)
	answer, err := s.post("/leases", fmt.Sprintf(`{"queues":["held"],"lease_ms":%d}`, lease.Milliseconds()))
	require.NoError(s.t, err)
	var leased struct{ Jobs []struct{ Token string } }
	require.NoError(s.t, json.Unmarshal(answer, &leased))
	require.Len(s.t, leased.Jobs, 1)

	held := &heldJob{id: id, token: leased.Jobs[0].Token}
	ctx, cancel := context.WithCancel(s.ctx)
	var renewing sync.WaitGroup
	held.stop = func() {
		cancel()
		renewing.Wait()
	}
	s.t.Cleanup(held.stop)
	renewing.Go(func() {
		for ctxtime.Sleep(ctx, time.Second) {
			_, err := s.post("/jobs/"+id+"/renew", fmt.Sprintf(`{"token":%q,"lease_ms":%d}`, held.token, lease.Milliseconds()))
			if err == nil {
				held.renewals.Add(1)
			}
		}
	})
	return held
}

// awaitRenewals requires that the job is renewed count more times, and never waits for another worker.
func (s *system) awaitRenewals(held *heldJob, count int64) {
	want := held.renewals.Load() + count
	var rivals []jobs.Record
	s.await("the renewals", func() (err error) {
		rivals, err = s.Client.Lease(s.ctx, jobs.Lease{Queue: "held", Worker: "rival", Count: 1, For: time.Hour})
		if missing := want - held.renewals.Load(); err == nil && missing > 0 && len(rivals) == 0 {
			return fmt.Errorf("%d are missing", missing)
		}
		return err
	})
	require.Empty(s.t, rivals, "a live worker's job was leased again")
}

// finish completes the job, which must still be in its first run.
func (s *system) finish(held *heldJob) {
	s.awaitRenewals(held, 1)
	held.stop()
	s.await("the completion", func() error {
		_, err := s.post("/jobs/"+held.id+"/done", fmt.Sprintf(`{"token":%q}`, held.token))
		return err
	})

	job, err := s.Client.Get(s.ctx, held.id)
	require.NoError(s.t, err)
	require.Equal(s.t, jobs.Done, job.State)
	require.EqualValues(s.t, 1, job.Runs)
}

// requireService waits until the nodes are ready, all clients are connected, and the API takes a job.
func (s *system) requireService() {
	for _, n := range s.Nodes {
		require.NoError(s.t, n.AwaitReady(s.ctx))
	}
	s.await("the workers, the scheduler and the API", func() error {
		stats, err := s.Client.Stats(s.ctx)
		if err == nil && len(stats.Members) != workers+2 {
			err = fmt.Errorf("the members are %v", stats.Members)
		}
		return err
	})
	s.await("the API to take a job", func() error {
		if s.submitNew(1) == 0 {
			return errors.New("it was refused")
		}
		return nil
	})
}

// requireEachRanOnce waits until the jobs acknowledged so far have run, and the scheduler has added one.
func (s *system) requireEachRanOnce() {
	s.mu.Lock()
	acked := slices.Clone(s.mu.acked)
	s.mu.Unlock()

	s.await("the acknowledged jobs to run", func() error {
		s.mu.Lock()
		defer s.mu.Unlock()
		acked = slices.DeleteFunc(acked, func(id string) bool { return s.mu.runs[id] > 0 })
		if len(acked) > 0 {
			return fmt.Errorf("%d have not run, such as %s", len(acked), acked[0])
		}
		return nil
	})

	s.await("a scheduled job", func() error {
		all, err := s.List(s.ctx, wire.List{Queue: workQueue})
		scheduled := func(j wire.Record) bool { return !strings.HasPrefix(j.ID, "job-") }
		if err == nil && !slices.ContainsFunc(all, scheduled) {
			err = errors.New("there is none")
		}
		return err
	})

	s.mu.Lock()
	defer s.mu.Unlock()
	for id, runs := range s.mu.runs {
		require.Equal(s.t, 1, runs, id)
	}
}
